package sockets

import (
	"bytes"
	"encoding/binary"
	"slices"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

func netlinkMessage(kind uint16, body []byte) []byte {
	b := binary.NativeEndian.AppendUint32(nil, uint32(unix.NLMSG_HDRLEN+len(body)))
	b = binary.NativeEndian.AppendUint16(b, kind)
	return padded(slices.Concat(b, make([]byte, 10), body))
}

func attribute(kind uint16, value []byte) []byte {
	b := binary.NativeEndian.AppendUint16(nil, uint16(4+len(value)))
	return padded(append(binary.NativeEndian.AppendUint16(b, kind), value...))
}

func padded(b []byte) []byte { return append(b, make([]byte, -len(b)&3)...) }

// FuzzSockDiagReply compares parseReply with syscall.ParseNetlinkMessage.
func FuzzSockDiagReply(f *testing.F) {
	connection := netlinkMessage(sockDiagByFamily, slices.Concat(make([]byte, answerSize), attribute(1, []byte{1}), attribute(inetDiagInfo, make([]byte, 232))))
	f.Add(slices.Concat(connection, connection, netlinkMessage(unix.NLMSG_DONE, nil)))
	f.Add(slices.Concat(netlinkMessage(sockDiagByFamily, []byte{1}), netlinkMessage(unix.NLMSG_ERROR, []byte{0xfe, 0xff, 0xff, 0xff})))
	f.Add(connection[:100])
	f.Fuzz(func(t *testing.T, reply []byte) {
		var got [][]byte
		more, err := parseReply(reply, func(answer []byte) bool {
			answer = slices.Clip(answer) // reading beyond the message panics
			addresses(answer)
			var a accepted
			if a.setTimes(tcpInfo(answer[answerSize:])); a.silence < 0 {
				t.Errorf("silence after setTimes = %v, want at least 0", a.silence)
			}
			got = append(got, answer)
			return true
		})
		messages, refErr := syscall.ParseNetlinkMessage(reply)
		if refErr != nil {
			return
		}
		var want [][]byte
		wantMore := true
		wantErr := false
		for _, m := range messages {
			wantErr = m.Header.Type == unix.NLMSG_ERROR && len(m.Data) >= 4
			if wantErr || m.Header.Type == unix.NLMSG_DONE {
				wantMore = false
				break
			}
			if m.Header.Type == sockDiagByFamily && len(m.Data) >= answerSize {
				want = append(want, m.Data)
			}
		}
		if !slices.EqualFunc(got, want, bytes.Equal) || more != wantMore || (err != nil) != wantErr {
			t.Errorf("parseReply: %d connections, more %v, error %v; want the %d of package syscall, more %v, error %v", len(got), more, err, len(want), wantMore, wantErr)
		}
	})
}

// FuzzTCPInfo checks that TCP_INFO of any length is found behind another attribute of any length.
func FuzzTCPInfo(f *testing.F) {
	f.Add([]byte{1}, bytes.Repeat([]byte{7}, 232))
	f.Add([]byte{}, make([]byte, 104))
	f.Fuzz(func(t *testing.T, other, raw []byte) {
		other = other[:min(len(other), 1000)]
		raw = raw[:min(len(raw), 1000)]
		info := tcpInfo(slices.Concat(attribute(1, other), attribute(inetDiagInfo, raw), attribute(3, other)))
		var want unix.TCPInfo
		copy(unsafe.Slice((*byte)(unsafe.Pointer(&want)), unsafe.Sizeof(want)), raw)
		if usable := len(raw) >= int(unsafe.Offsetof(want.Bytes_retrans)); usable != (info != nil) || (usable && *info != want) {
			t.Errorf("tcpInfo of %d bytes = %+v, want %+v if they are usable (%v), else nil", len(raw), info, want, usable)
		}
	})
}
