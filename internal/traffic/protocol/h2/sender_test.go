package h2

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"roost/internal/testkit/budgettest"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// send passes each piece to s, granting room bytes of window at a time. It returns the frames as x/net/http2 reads them:
// field blocks in brackets, ! after a field that must not be indexed, the body, and $ for END_STREAM.
func send(t *testing.T, s Sender, room int, pieces ...string) string {
	var got strings.Builder
	var wire bytes.Buffer
	ref := http2.NewFramer(nil, &wire)
	o := Output{ShrinkTable: true}
	ref.ReadMetaHeaders = hpack.NewDecoder(maxTable, nil)
	s.Stream = 1
	ref.SetMaxReadFrameSize(MaxFrame)
	read := func() (data int) {
		wire.Write(o.Frames)
		for o.Frames = o.Frames[:0]; ; {
			f, err := ref.ReadFrame()
			if err == io.EOF {
				return data
			} else if err != nil {
				t.Fatal(err)
			}
			switch f := f.(type) {
			case *http2.DataFrame:
				got.Write(f.Data())
				data += len(f.Data())
			case *http2.MetaHeadersFrame:
				var fields []string
				for _, field := range f.Fields {
					fields = append(fields, field.Name+"="+field.Value+map[bool]string{true: "!"}[field.Sensitive])
				}
				fmt.Fprint(&got, fields)
			}
			if f.Header().Flags&EndStream != 0 {
				got.WriteByte('$')
			}
		}
	}
	for _, piece := range pieces {
		for text := []byte(piece); ; o.Room = room {
			before := o.Room
			text = s.Send(&o, text)
			if n := read(); n != before-o.Room || o.Room < 0 || (o.Room > 0 && len(text) > 0) {
				t.Fatalf("Send wrote %d bytes of DATA, used %d of a window of %d and left %d unsent; want the window charged exactly, and input left only if it is used up", n, before-o.Room, before, len(text))
			}
			if len(text) == 0 {
				break
			}
		}
	}
	s.Close(&o)
	read()
	return got.String()
}

func TestMessageIsUnchangedByFlowControlSplits(t *testing.T) {
	const ok, chunked = "HTTP/1.1 200 OK|", "Transfer-Encoding: chunked||"
	for _, tc := range []struct {
		sender     Sender
		text, want string
	}{
		{Sender{IsRequest: true}, "GET / HTTP/1.1|Cookie: c|HOST: h|Empty: ||", "[:method=GET :scheme=http :path=/ :authority=h cookie=c! empty=]$"},
		{Sender{IsRequest: true, TLS: true}, "PUT /a HTTP/1.1|Host: h|TE: trailers|Connection: TE|" + chunked + "a|0123456789|1|x|0|A: b||",
			"[:method=PUT :scheme=https :path=/a :authority=h te=trailers]0123456789x[a=b]$"},
		{Sender{}, "HTTP/1.1 103 |Link: a||" + ok + "Content-Length: 4||body", "[:status=103 link=a][:status=200 content-length=4]body$"},
		{Sender{}, ok + chunked + "8|a|0|||0||", "[:status=200]a\r\n0\r\n\r\n$"},
		{Sender{}, ok + chunked + "0||", "[:status=200]$"},
		{Sender{}, ok + "Connection: close||body", "[:status=200]body$"},
		{Sender{}, "HTTP/1.1 304 |Content-Length: 4||", "[:status=304 content-length=4]$"},
		{Sender{IsHEAD: true}, "HTTP/1.1 431 |Content-Length: 4||body", "[:status=431 content-length=4]$"},
		{Sender{Tunnel: true, OurKey: true}, "HTTP/1.1 101 |Upgrade: websocket|Sec-WebSocket-Accept: a||bytes", "[:status=200]bytes$"},
		{Sender{Tunnel: true}, "HTTP/1.1 204 ||", "[:status=502]$"},
		// A truncated message must not end the stream.
		{Sender{}, ok + "Content-Length: 5||body", "[:status=200 content-length=5]body"},
		{Sender{}, ok + chunked + "4|body|", "[:status=200]body"},
		{Sender{}, ok + chunked + "4|body|0|A: b|", "[:status=200]body"},
	} {
		for room := 1; room < 13; room++ {
			if got := send(t, tc.sender, room, strings.ReplaceAll(tc.text, "|", "\r\n")); got != tc.want {
				t.Errorf("Send(%q) with a window of %d = %q, want %q", tc.text, room, got, tc.want)
			}
		}
	}
}

func TestOnlyTheNextBlockShrinksTheTable(t *testing.T) {
	s := Sender{Stream: 1}
	o := Output{ShrinkTable: true}
	s.Send(&o, []byte("HTTP/1.1 100 \r\n\r\nHTTP/1.1 204 \r\n\r\n"))
	if want := slices.Concat(frame(Headers, EndHeaders, 1, "\x20\x08\x03100"), frame(Headers, EndHeaders|EndStream, 1, "\x89")); !bytes.Equal(o.Frames, want) {
		t.Errorf("frames = %x, want %x", o.Frames, want)
	}
}

func FuzzSender(f *testing.F) {
	for n := range uint16(12) { // sizes near the frame boundary
		f.Add([]byte("a\r\n0\r\n\r\n"), n, n/2, MaxFrame-n, uint8(n))
	}
	f.Add(make([]byte, 2*MaxFrame+1), uint16(60000), uint16(60000), uint16(60000), uint8(0))
	f.Fuzz(func(t *testing.T, body []byte, chunk, room, field uint16, trailers uint8) {
		value := strings.Repeat("v", int(field))
		pieces := []string{"HTTP/1.1 200 OK\r\nA: " + value + "\r\nTransfer-Encoding: chunked\r\n\r\n"}
		want := "[:status=200 a=" + value + "]" + string(body)
		for part := range slices.Chunk(body, 1+int(chunk)) {
			pieces = append(pieces, fmt.Sprintf("%x\r\n%s\r\n", len(part), part))
		}
		n := int(trailers % 3)
		if pieces = slices.Concat(pieces, []string{"0\r\n"}, slices.Repeat([]string{"T: " + value + "\r\n"}, n), []string{"\r\n"}); n > 0 {
			want += fmt.Sprint(slices.Repeat([]string{"t=" + value}, n))
		}
		for _, pieces := range [][]string{pieces, {strings.Join(pieces, "")}} {
			if got := send(t, Sender{}, 1+int(room), pieces...); got != want+"$" {
				t.Fatalf("sent message:\ngot  %q\nwant %q", got, want+"$")
			}
		}
	})
}

func TestTranslatingAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	var r Reader
	var table Table
	var o Output
	request := frame(Headers, EndHeaders, 1, string(encode(post+"|cookie=a|priority=u=1, i|te=trailers")))
	response := encode(":status=200|server=s")
	body := []byte("4\r\nbody\r\n0\r\nGrpc-Status: 0\r\n\r\n")
	forward := func(s Sender, h Head, err error) {
		o.Frames = o.Frames[:0]
		o.Room = 4
		s.Send(&o, h.Text)
		if s.Send(&o, body); err != nil || !s.Done() {
			t.Fatalf("forwarding a message: error %v, Done() = %t; want nil, true", err, s.Done())
		}
	}
	if n := testing.AllocsPerRun(5, func() {
		for range 200 { // the table fills during the warm-up run of AllocsPerRun
			var f Frame
			f.Parse(request)
			r.Decode(&table, f.Payload, testLimit)
			h, err := r.Request(false, 0)
			forward(Sender{IsRequest: true}, h, err)
			r.Decode(&table, response, testLimit)
			h, err = r.Response(&Sender{}, false, anyPhrase)
			forward(Sender{}, h, err)
		}
	}); n > 0 {
		t.Errorf("translating 200 exchanges: %v allocations, want 0", n)
	}
}
