package h2

import (
	"bytes"
	"strings"
	"testing"

	"golang.org/x/net/http2/hpack"

	"roost/internal/traffic/protocol/h1"
)

// encode returns the HPACK block for fields in the form "name=value|name=value".
func encode(fields string) []byte {
	var block bytes.Buffer
	ref := hpack.NewEncoder(&block)
	for field := range strings.SplitSeq(fields, "|") {
		name, value, _ := strings.Cut(field, "=")
		ref.WriteField(hpack.HeaderField{Name: name, Value: value})
	}
	return block.Bytes()
}

const testLimit = 500

func (r *Reader) mustDecode(t *testing.T, fields string) *Reader {
	if err := r.Decode(&Table{}, encode(fields), testLimit); err != nil {
		t.Fatal(err)
	}
	return r
}

func anyPhrase(int) string { return "X" }

const (
	place   = "|:scheme=https|:authority=h|:path=/"
	get     = ":method=GET" + place
	post    = ":method=POST" + place
	connect = ":method=CONNECT|:protocol=websocket" + place
)

var headCases = []struct {
	fields string
	ended  bool
	want   string // lines separated by |, or empty if the block is malformed
}{
	{get + "|cookie=a=1|x-my-field=v|cookie=b=2|host=H", true, "GET / HTTP/1.1|Host: h|X-My-Field: v|Cookie: a=1; b=2"},
	{":method=OPTIONS|:scheme=http|:path=*|host=g", true, "OPTIONS * HTTP/1.1|Host: g"},
	{":method=GET|:scheme=http|:path=/|:authority=|host=g", true, "GET / HTTP/1.1|Host: g"},
	{":method=GET|:scheme=http|:path=/save-100%", true, "GET /save-100% HTTP/1.1"},
	{post, true, "POST / HTTP/1.1|Host: h|Content-Length: 0"},
	{post + "|te=trailers", false, "POST / HTTP/1.1|Host: h|Te: trailers|Transfer-Encoding: chunked"},
	{post + "|content-length=5|trailer=a", false, "POST / HTTP/1.1|Host: h|Trailer: a|Transfer-Encoding: chunked"},
	{post + "|content-length=05", false, "POST / HTTP/1.1|Host: h|Content-Length: 5"},
	{":method=CONNECT|:authority=h:1", false, "CONNECT h:1 HTTP/1.1|Host: h:1"},
	{connect + "|sec-websocket-key=k", false, "GET / HTTP/1.1|Host: h|Connection: Upgrade|Upgrade: websocket|Sec-Websocket-Key: k"},
	{connect + "|content-length=5", false, "GET / HTTP/1.1|Host: h|Connection: Upgrade|Upgrade: websocket|Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA=="},
	{post + "|content-length=5", true, ""},
	{post + "|content-length=5|content-length=5", false, ""},
	{post + "|content-length=+5", false, ""},
	{post + "|content-length=18446744073709551621", false, ""},
	{post + "|transfer-encoding=chunked", false, ""},
	{post + "|Transfer-Encoding=chunked", false, ""},
	{post + "|content-length: 5=", false, ""},
	{get + "|a=b\r\n\r\nGET /", true, ""},
	{get + "|a\nb=c", true, ""},
	{get + "| a=b", true, ""},
	{get + "|=b", true, ""},
	{get + "|a=\x00", true, ""},
	{get + "|te=gzip", true, ""},
	{get + "|host=g", true, ""},
	{get + "|host=h|host=h", true, ""},
	{get + "|:path=/", true, ""},
	{get + "|:status=200", true, ""},
	{get + "|:protocol=websocket", true, ""},
	{"a=b|" + get, true, ""},
	{place[1:], true, ""},
	{":method=CONNECT" + place, false, ""},
	{":method=GET /a" + place, true, ""},
	{":method=GET|:scheme=http|:authority=h|:path=http://g/", true, ""},

	{":status=200", true, "HTTP/1.1 200 X|Content-Length: 0"},
	{":status=200", false, "HTTP/1.1 200 X|Transfer-Encoding: chunked"},
	{":status=200|content-length=5|content-length=5", false, "HTTP/1.1 200 X|Content-Length: 5"},
	{":status=304|content-length=5", true, "HTTP/1.1 304 X|Content-Length: 5"},
	{":status=204|content-length=5", false, "HTTP/1.1 204 X"},
	{":status=103|link=a", false, "HTTP/1.1 103 X|Link: a"},
	{":status=103", true, ""},
	{":status=101", false, ""},
	{":status=0200", true, ""},
	{":status=200|:path=/", true, ""},
	{":status=200|content-length=5", true, ""},
	{":status=200|content-length=5|content-length=6", false, ""},
}

func (r *Reader) head(t *testing.T, fields string, ended bool) (Head, h1.Kind, error) {
	if r.mustDecode(t, fields); strings.HasPrefix(fields, ":status") {
		h, err := r.Response(&Sender{}, ended, anyPhrase)
		return h, h1.Response, err
	}
	h, err := r.Request(ended, 0)
	return h, h1.Request, err
}

func TestFieldBlockIsTranslatedOrRejected(t *testing.T) {
	var r Reader // reused, to check that no state leaks from one block to the next
	for _, tc := range headCases {
		h, _, err := r.head(t, tc.fields, tc.ended)
		if _, malformed := err.(Malformed); malformed != (tc.want == "") || (!malformed && string(h.Text) != strings.ReplaceAll(tc.want+"||", "|", "\r\n")) {
			t.Errorf("fields %q translate to %q, %v; want %q (empty means Malformed)", tc.fields, h.Text, err, tc.want)
		}
	}
}

func TestTrailersAllowOnlyRegularFields(t *testing.T) {
	for fields, want := range map[string]string{
		"a=b|content-length=5|host=g": "A: b\r\n", ":status=200": "", "a=b\r\n": "", "a=" + strings.Repeat("b", testLimit): "",
	} {
		r := new(Reader).mustDecode(t, fields)
		if got, err := r.Trailers(true); string(got) != want || (err != nil) != (want == "") {
			t.Errorf("Trailers(true) for %q = %q, %v; want %q (empty means an error)", fields, got, err, want)
		}
		if _, err := r.Trailers(false); err == nil {
			t.Errorf("Trailers(false) for %q succeeded, want an error because trailers must end the stream", fields)
		}
	}
}

func TestSmallBlockCannotExpandToHugeHead(t *testing.T) {
	for _, name := range []string{"a", "cookie"} {
		h, _, err := new(Reader).head(t, get+strings.Repeat("|"+name+"="+strings.Repeat("v", 100), 1000), true)
		if err != nil || len(h.Text) <= testLimit || len(h.Text) > 2*testLimit {
			t.Errorf("1000 %q fields: head of %d bytes, error %v; want %d to %d bytes and no error", name, len(h.Text), err, testLimit+1, 2*testLimit)
		}
	}
}

// FuzzHead checks that a translation accepted by h1 is exactly one head, with the stream's method, target and framing.
func FuzzHead(f *testing.F) {
	for _, tc := range headCases {
		f.Add(tc.fields, tc.ended)
	}
	f.Add(get+" HTTP/1.1", true)
	f.Add(post+"|a="+strings.Repeat("b", testLimit)+"|content-length=1", false)
	f.Fuzz(func(t *testing.T, fields string, ended bool) {
		var r Reader
		h, kind, err := r.head(t, fields, ended)
		if err != nil {
			return
		}
		text := string(h.Text)
		if strings.Index(text, "\r\n\r\n") != len(text)-4 || strings.ContainsAny(strings.ReplaceAll(text, "\r\n", ""), "\r\n\x00") {
			t.Fatalf("translated head = %q, want one blank line, at the end, and no bare CR, LF or NUL", text)
		}
		var got h1.Head
		p := h1.Parser{Limits: h1.Limits{Head: testLimit}}
		p.Reset(kind)
		done, err := p.Parse(h.Text, &got)
		if err != nil {
			return
		}
		body := h1.RequestBody(&got)
		if kind == h1.Response {
			body = h1.ResponseBody(&got, h1.GET)
		}
		if !done || r.tooLarge || got.Size != len(text) || got.Chunked != h.Chunked || (!h.Chunked && body.Raw() != max(0, h.Length)) {
			t.Fatalf("h1 parses %q as %+v, want one whole head within the limit, with Chunked=%t and length %d", text, got, h.Chunked, h.Length)
		}
		if kind == h1.Request && got.Method != h1.CONNECT &&
			((ended && !body.Done()) || got.Target.In(text) != string(r.pseudo[path]) || (!h.Tunnel && got.MethodName.In(text) != string(r.pseudo[method]))) {
			t.Fatalf("h1 parses %q as %+v, want method %q, target %q, and no body if the stream ended", text, got, r.pseudo[method], r.pseudo[path])
		}
	})
}

func FuzzUrgency(f *testing.F) {
	for value, want := range map[string]Urgency{
		"": 6, "u=0": 0, "u=7, i": 15, "i=?1,u=1;p=2": 3, "i, i=?0": 6, "u=1, u=2": 4, "u=8": 6, "u=-1, other, i": 7, "u=10": 6,
	} {
		if f.Add(value); ParseUrgency([]byte(value)) != want {
			f.Errorf("ParseUrgency(%q) = %d, want %d", value, ParseUrgency([]byte(value)), want)
		}
	}
	f.Fuzz(func(t *testing.T, value string) {
		if u := ParseUrgency([]byte(value)); u > 15 || ParseUrgency([]byte(value+", i")) != u|1 {
			t.Fatalf(`ParseUrgency(%q) = %d, want at most 15, and %d with ", i" appended`, value, u, u|1)
		}
	})
}
