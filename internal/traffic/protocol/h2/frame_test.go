package h2

import (
	"bytes"
	"testing"

	"golang.org/x/net/http2"
)

func frame(t Type, flags uint8, stream uint32, payload string) []byte {
	return append(AppendHeader(nil, t, flags, stream, len(payload)), payload...)
}

var frameCases = map[string]struct {
	bytes   []byte
	code    Code
	payload string
}{
	"padded DATA":              {frame(Data, padded, 1, "\x02ab\x00\x00"), NoError, "ab"},
	"only padding":             {frame(Data, padded, 1, "\x01\x00"), NoError, ""},
	"padding and priority":     {frame(Headers, padded|hasPriority, 3, "\x01\x00\x00\x00\x01wab\x00"), NoError, "ab"},
	"undefined flags":          {frame(Continuation, padded|hasPriority, 1, "ab"), NoError, "ab"},
	"an unknown type":          {frame(99, 0xff, 0, "ab"), NoError, "ab"},
	"the reserved bit":         {frame(Ping, 0, 1<<31, "12345678"), NoError, "12345678"},
	"an unknown setting":       {AppendSettings(nil, Setting{99, 1 << 31}), NoError, ""},
	"too much padding":         {frame(Data, padded, 1, "\x02a"), ProtocolError, ""},
	"half a priority":          {frame(Headers, hasPriority, 1, "abc"), FrameSizeError, ""},
	"depends on itself":        {frame(Priority, 0, 1, "\x80\x00\x00\x01w"), ProtocolError, ""},
	"DATA without a stream":    {frame(Data, 0, 0, "a"), ProtocolError, ""},
	"SETTINGS on a stream":     {frame(Settings, 0, 1, ""), ProtocolError, ""},
	"an ACK with settings":     {frame(Settings, Ack, 0, "123456"), FrameSizeError, ""},
	"half a setting":           {frame(Settings, 0, 0, "123"), FrameSizeError, ""},
	"a short GOAWAY":           {frame(GoAway, 0, 0, "1234567"), FrameSizeError, ""},
	"a short RST_STREAM":       {frame(RSTStream, 0, 1, "123"), FrameSizeError, ""},
	"a long WINDOW_UPDATE":     {frame(WindowUpdate, 0, 1, "12345"), FrameSizeError, ""},
	"a short PRIORITY_UPDATE":  {frame(PriorityUpdate, 0, 0, "123"), FrameSizeError, ""},
	"a push":                   {frame(PushPromise, EndHeaders, 1, "1234"), ProtocolError, ""},
	"header of a large frame":  {AppendHeader(nil, Data, 0, 1, MaxFrame+1), FrameSizeError, ""},
	"a window of 2 GiB":        {AppendSettings(nil, Setting{InitialWindowSize, 1 << 31}), FlowControlError, ""},
	"MAX_FRAME_SIZE too small": {AppendSettings(nil, Setting{MaxFrameSize, MaxFrame - 1}), ProtocolError, ""},
	"ENABLE_PUSH of 2":         {AppendSettings(nil, Setting{EnablePush, 2}), ProtocolError, ""},
}

func TestFramesAreParsedOrRejected(t *testing.T) {
	for name, tc := range frameCases {
		var f Frame
		n, err := f.Parse(tc.bytes)
		for err == nil && f.Type == Settings && len(f.Payload) > 0 {
			_, err = f.NextSetting()
		}
		if why, _ := err.(Error); why.Code != tc.code || (err == nil && (n != len(tc.bytes) || string(f.Payload) != tc.payload)) {
			t.Errorf("%s: Parse = %d, %v with payload %q; want code %v and, without an error, %d bytes with payload %q", name, n, err, f.Payload, tc.code, len(tc.bytes), tc.payload)
		}
	}
}

func TestWrittenFramesMatchReferenceImplementation(t *testing.T) {
	var want bytes.Buffer
	ref := http2.NewFramer(&want, nil)
	ref.WriteRSTStream(MaxStream, http2.ErrCodeRefusedStream)
	ref.WriteWindowUpdate(3, MaxWindow)
	ref.WriteGoAway(5, http2.ErrCodeEnhanceYourCalm, []byte("why"))
	ref.WriteSettings(http2.Setting{ID: http2.SettingEnableConnectProtocol, Val: 1}, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 70000})
	got := AppendWindowUpdate(AppendReset(nil, MaxStream, RefusedStream), 3, MaxWindow)
	got = AppendSettings(AppendGoAway(got, 5, Error{EnhanceYourCalm, "why"}), Setting{EnableConnectProtocol, 1}, Setting{InitialWindowSize, 70000})
	if !bytes.Equal(got, want.Bytes()) {
		t.Errorf("written frames:\ngot  %x\nwant %x", got, want.Bytes())
	}
	for code := range http2.ErrCodeHTTP11Required + 1 {
		if Code(code).String() != code.String() {
			t.Errorf("Code(%d).String() = %v, want %v", code, Code(code), code)
		}
	}
}

func FuzzFrame(f *testing.F) {
	for _, tc := range frameCases {
		f.Add(tc.bytes)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var got Frame
		n, err := got.Parse(b)
		taken := n > 0 && err == nil
		ref := http2.NewFramer(nil, bytes.NewReader(b))
		ref.AllowIllegalReads = true // the session checks the order of frames, not Parse
		ref.SetMaxReadFrameSize(MaxFrame)
		want, err := ref.ReadFrame()
		if err != nil {
			if taken && got.Type != Settings && got.Type != WindowUpdate && got.Type != PriorityUpdate { // the session checks the values in these frames
				t.Fatalf("Parse accepted %+v, want it rejected as by x/net/http2: %v", got, err)
			}
			return
		}
		h := want.Header()
		valid := true
		payload := b[HeaderSize:][:want.Header().Length]
		switch want := want.(type) {
		case *http2.DataFrame:
			payload = want.Data()
		case *http2.HeadersFrame:
			payload = want.HeaderBlockFragment()
			valid = want.Priority.StreamDep != h.StreamID
		case *http2.PriorityFrame:
			payload = nil
			valid = want.StreamDep != h.StreamID
		case *http2.PushPromiseFrame:
			valid = false
		}
		if taken != valid || (taken && (n != HeaderSize+int(h.Length) || got.Stream != h.StreamID || !bytes.Equal(got.Payload, payload))) {
			t.Fatalf("Parse gives %+v (accepted: %t), want %v (accepted: %t) as in x/net/http2", got, taken, want, valid)
		}
		for cut := range n {
			if n, err := got.Parse(b[:cut]); n != 0 || err != nil {
				t.Fatalf("Parse of the first %d bytes of a frame = %d, %v; want 0, nil", cut, n, err)
			}
		}
	})
}
