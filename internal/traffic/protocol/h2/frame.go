// Package h2 implements the HTTP/2 wire format (RFC 9113): frames, HPACK (RFC 7541), and the
// translation of a stream to and from HTTP/1.1 text. It does not track streams or flow-control
// windows, and does not allocate in the steady state.
//
// A field block always becomes exactly one head. Its contents can neither end a line nor control
// the framing of the body.
//
// The package only translates. Package h1 must still validate the message, as it does on any other
// connection.
package h2

import (
	"encoding/binary"
	"strconv"
)

const (
	// Preface is the client connection preface (RFC 9113, 3.4).
	Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

	HeaderSize = 9
	// MaxFrame is the largest payload that is accepted or sent. Every peer must support this size,
	// and larger frames bring no benefit.
	MaxFrame      = 16 << 10
	DefaultWindow = 1<<16 - 1
	MaxWindow     = 1<<31 - 1
	MaxStream     = 1<<31 - 1
)

// Type is a frame type (RFC 9113, 6).
type Type uint8

const (
	Data Type = iota
	Headers
	Priority
	RSTStream
	Settings
	PushPromise
	Ping
	GoAway
	WindowUpdate
	Continuation
	PriorityUpdate Type = 0x10 // RFC 9218, 7.1
)

// Frame flags.
const (
	EndStream   = 0x1
	Ack         = 0x1
	EndHeaders  = 0x4
	padded      = 0x8
	hasPriority = 0x20
)

// Code is the error code with which a stream or a connection ends (RFC 9113, 7).
type Code uint32

const (
	NoError Code = iota
	ProtocolError
	InternalError
	FlowControlError
	SettingsTimeout
	StreamClosed
	FrameSizeError
	RefusedStream
	Cancel
	CompressionError
	ConnectError
	EnhanceYourCalm
)

func (c Code) String() string {
	names := [...]string{"NO_ERROR", "PROTOCOL_ERROR", "INTERNAL_ERROR", "FLOW_CONTROL_ERROR", "SETTINGS_TIMEOUT", "STREAM_CLOSED", "FRAME_SIZE_ERROR",
		"REFUSED_STREAM", "CANCEL", "COMPRESSION_ERROR", "CONNECT_ERROR", "ENHANCE_YOUR_CALM", "INADEQUATE_SECURITY", "HTTP_1_1_REQUIRED"}
	if c < Code(len(names)) {
		return names[c]
	}
	return "code " + strconv.FormatUint(uint64(c), 10)
}

// Error is a connection error. Its code and text are sent in the GOAWAY frame.
type Error struct {
	Code Code
	Text string
}

func (e Error) Error() string { return "HTTP/2 " + e.Code.String() + ": " + e.Text }

// Frame is a parsed frame.
type Frame struct {
	Type    Type
	Flags   uint8
	Stream  uint32
	Size    int    // payload size on the wire, which is what flow control counts
	Payload []byte // without padding or the priority fields of HEADERS
}

// Parse reads the frame at the start of b and performs all stateless checks. It returns the frame's
// length, or 0 if the frame is incomplete.
func (f *Frame) Parse(b []byte) (int, error) {
	if len(b) < HeaderSize {
		return 0, nil
	}
	f.Size = int(b[0])<<16 | int(b[1])<<8 | int(b[2])
	f.Type = Type(b[3])
	f.Flags = b[4]
	f.Stream = Uint31(b[5:])
	if f.Size > MaxFrame {
		return 0, Error{FrameSizeError, "a frame is larger than 16 KiB"}
	}
	if len(b) < HeaderSize+f.Size {
		return 0, nil
	}
	f.Payload = b[HeaderSize : HeaderSize+f.Size]
	rightStream := true
	rightSize := true
	switch f.Type {
	case Data, Headers, Continuation:
		rightStream = f.Stream != 0
	case Priority:
		rightStream = f.Stream != 0
		rightSize = f.Size == 5
	case RSTStream:
		rightStream = f.Stream != 0
		rightSize = f.Size == 4
	case Settings:
		rightStream = f.Stream == 0
		rightSize = f.Size%settingSize == 0 && (f.Flags&Ack == 0 || f.Size == 0)
	case PushPromise:
		return 0, Error{ProtocolError, "server push is not allowed"}
	case Ping:
		rightStream = f.Stream == 0
		rightSize = f.Size == 8
	case GoAway:
		rightStream = f.Stream == 0
		rightSize = f.Size >= 8
	case WindowUpdate:
		rightSize = f.Size == 4
	case PriorityUpdate:
		rightStream = f.Stream == 0
		rightSize = f.Size >= 4
	}
	switch {
	case !rightStream:
		return 0, Error{ProtocolError, "invalid stream ID for this frame type"}
	case !rightSize:
		return 0, Error{FrameSizeError, "invalid size for this frame type"}
	}
	return HeaderSize + f.Size, f.unwrap()
}

// unwrap strips padding and priority fields from the payload.
func (f *Frame) unwrap() error {
	p := f.Payload
	if f.Flags&padded != 0 && (f.Type == Data || f.Type == Headers) {
		if len(p) == 0 || int(p[0]) >= len(p) {
			return Error{ProtocolError, "the padding is longer than its frame"}
		}
		p = p[1 : len(p)-int(p[0])]
	}
	if f.Type == Priority || (f.Type == Headers && f.Flags&hasPriority != 0) {
		if len(p) < 5 {
			return Error{FrameSizeError, "frame is too short for its priority fields"}
		}
		if Uint31(p) == f.Stream {
			return Error{ProtocolError, "a stream depends on itself"}
		}
		p = p[5:]
	}
	f.Payload = p
	return nil
}

// Uint31 reads a stream ID or a window increment.
func Uint31(b []byte) uint32 { return binary.BigEndian.Uint32(b) &^ (1 << 31) }

// ReadCode reads the code of RST_STREAM or GOAWAY.
func ReadCode(b []byte) Code { return Code(binary.BigEndian.Uint32(b)) }

// AppendHeader appends a frame header for a payload of size bytes.
func AppendHeader(dst []byte, t Type, flags uint8, stream uint32, size int) []byte {
	return append(dst, byte(size>>16), byte(size>>8), byte(size), byte(t), flags, byte(stream>>24), byte(stream>>16), byte(stream>>8), byte(stream))
}

// AppendReset appends RST_STREAM.
func AppendReset(dst []byte, stream uint32, code Code) []byte {
	return binary.BigEndian.AppendUint32(AppendHeader(dst, RSTStream, 0, stream, 4), uint32(code))
}

// AppendWindowUpdate appends WINDOW_UPDATE.
func AppendWindowUpdate(dst []byte, stream uint32, increment int) []byte {
	return binary.BigEndian.AppendUint32(AppendHeader(dst, WindowUpdate, 0, stream, 4), uint32(increment))
}

// AppendGoAway appends GOAWAY. Streams above last were not processed.
func AppendGoAway(dst []byte, last uint32, why Error) []byte {
	dst = binary.BigEndian.AppendUint32(AppendHeader(dst, GoAway, 0, 0, 8+len(why.Text)), last)
	return append(binary.BigEndian.AppendUint32(dst, uint32(why.Code)), why.Text...)
}

// Setting is one entry of a SETTINGS frame.
type Setting struct {
	ID    uint16
	Value uint32
}

// IDs of settings (RFC 9113, 6.5.2).
const (
	HeaderTableSize       = 1
	EnablePush            = 2
	MaxConcurrentStreams  = 3
	InitialWindowSize     = 4
	MaxFrameSize          = 5
	EnableConnectProtocol = 8 // RFC 8441, 3
	NoRFC7540Priorities   = 9 // RFC 9218, 2.1

	settingSize = 6
)

// NextSetting removes and returns the first setting in the payload of a SETTINGS frame. The payload
// must not be empty.
func (f *Frame) NextSetting() (Setting, error) {
	s := Setting{binary.BigEndian.Uint16(f.Payload), binary.BigEndian.Uint32(f.Payload[2:])}
	f.Payload = f.Payload[settingSize:]
	switch {
	case s.ID == InitialWindowSize && s.Value > MaxWindow:
		return s, Error{FlowControlError, "the initial window is too large"}
	case s.ID == MaxFrameSize && (s.Value < MaxFrame || s.Value >= 1<<24),
		s.Value > 1 && (s.ID == EnablePush || s.ID == EnableConnectProtocol || s.ID == NoRFC7540Priorities):
		return s, Error{ProtocolError, "a setting is out of range"}
	}
	return s, nil
}

// AppendSettings appends SETTINGS.
func AppendSettings(dst []byte, all ...Setting) []byte {
	dst = AppendHeader(dst, Settings, 0, 0, settingSize*len(all))
	for _, s := range all {
		dst = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint16(dst, s.ID), s.Value)
	}
	return dst
}
