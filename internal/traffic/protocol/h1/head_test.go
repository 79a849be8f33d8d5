package h1

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"
	"testing"
)

// outcome is the result of parsing a head.
type outcome struct {
	Done   bool
	Reason Reason
	Head   string // the output of describe, if Done
}

// parse feeds a parser with in[:n] for each n in cuts, and then with all of in. Each call gets a new buffer, and the
// previous buffer is overwritten.
func parse(k Kind, l Limits, in []byte, cuts ...int) outcome {
	p := Parser{Limits: l}
	p.Reset(k)
	var h Head
	for _, n := range append(cuts, len(in)) {
		b := bytes.Clone(in[:n])
		done, err := p.Parse(b, &h)
		o := outcome{Done: done}
		if err != nil {
			o.Reason = err.(Reason)
		}
		if done {
			o.Head = describe(&h, string(in))
		}
		if done || err != nil || n == len(in) {
			return o
		}
		for i := range b {
			b[i] = '?'
		}
	}
	panic("not reached")
}

// describe formats all fields of a head, with each span replaced by its text.
func describe(h *Head, text string) string {
	var s strings.Builder
	v := reflect.ValueOf(*h)
	for i := range v.NumField() {
		switch x := v.Field(i).Interface().(type) {
		case Span:
			fmt.Fprintf(&s, "%s=%q ", v.Type().Field(i).Name, x.In(text))
		case []Field:
			for _, f := range x {
				fmt.Fprintf(&s, "%d:%q=%q ", f.ID, f.Name.In(text), f.Value.In(text))
			}
		case [MaxConnOptions]Span:
			for _, o := range x[:h.NOptions] {
				fmt.Fprintf(&s, "option=%q ", o.In(text))
			}
		default:
			fmt.Fprintf(&s, "%s=%v ", v.Type().Field(i).Name, x)
		}
	}
	return s.String()
}

// each calls f for every case in requests and responses.
func each(f func(k Kind, m message)) {
	for _, m := range requests {
		f(Request, m)
	}
	for _, m := range responses {
		f(Response, m)
	}
}

func TestHeadsAreAcceptedOrRefusedForTheRightReason(t *testing.T) {
	each(func(k Kind, m message) {
		o := parse(k, tight, m.bytes())
		if o.Reason != m.want || o.Done != (m.want == ok) {
			t.Errorf("kind %d, %s: Parse(%q) = %v, %q; want %v, %q", k, m.name, m.text, o.Done, o.Reason, m.want == ok, m.want)
		}
	})
}

// The result for every prefix of a message must also be independent of how the prefix is split.
func TestHeadParsingIgnoresInputSplits(t *testing.T) {
	each(func(k Kind, m message) {
		in := m.bytes()
		whole := parse(k, tight, in)
		var every []int
		settled := outcome{}
		for n := range len(in) {
			if o := parse(k, tight, in, n); o != whole {
				t.Errorf("kind %d, %s: head split at %d gives %+v, want %+v", k, m.name, n, o, whole)
			}
			// The prefix alone, in one piece and byte by byte.
			prefix := parse(k, tight, in[:n])
			dripped := parse(k, tight, in[:n], every...)
			if prefix != dripped {
				t.Errorf("kind %d, %s: the first %d bytes fed byte by byte give %+v, want %+v as in one piece", k, m.name, n, dripped, prefix)
			}
			if (settled.Done || settled.Reason != 0) && prefix != settled {
				t.Errorf("kind %d, %s: the first %d bytes give %+v, want the final result %+v of a shorter prefix", k, m.name, n, prefix, settled)
			}
			settled = prefix
			every = append(every, n)
		}
		if o := parse(k, tight, in, every...); o != whole {
			t.Errorf("kind %d, %s: head fed byte by byte gives %+v, want %+v", k, m.name, o, whole)
		}
	})
}

func TestParsedHeadsHaveExpectedValues(t *testing.T) {
	in := strings.ReplaceAll("¶OPTIONS https://Example.com:8443/a?b HTTP/1.4¶HOST: example.COM:8443¶Expect: 100-continue¶"+
		"Connection: x-a, close, Keep-Alive, upgrade, te¶TE: Trailers¶Upgrade:\tfoo/2 , bar ¶Content-Length: 0042¶¶rest", "¶", "\r\n")
	var p Parser
	var h Head
	if done, err := p.Parse([]byte(in), &h); !done || err != nil {
		t.Fatalf("Parse = %v, %v; want true, nil", done, err)
	}
	want := `Kind=0 Minor=1 Method=6 Form=1 Status=0 RawUTF8=false Size=205 MethodName="OPTIONS" Target="https://Example.com:8443/a?b" ` +
		`Authority="Example.com:8443" Scheme="https" Origin="/a?b" Reason="" 11:"HOST"="example.COM:8443" 8:"Expect"="100-continue" ` +
		`1:"Connection"="x-a, close, Keep-Alive, upgrade, te" 19:"TE"="Trailers" 22:"Upgrade"="foo/2 , bar" 2:"Content-Length"="0042" ` +
		`Seen=4720902 Host="example.COM:8443" Length=42 HasHost=true Chunked=false Close=true KeepAlive=true Upgrade="foo/2 , bar" ` +
		`Expect100=true TETrailers=true NOptions=2 option="x-a" option="te" `
	if got := describe(&h, in); got != want {
		t.Errorf("parsed head:\n%s\nwant\n%s", got, want)
	}
	if rest := in[h.Size:]; rest != "rest" {
		t.Errorf(`input after the head = %q, want "rest"`, rest)
	}
}

func TestMethodsAreRecognized(t *testing.T) {
	for name, want := range map[string]Method{
		"GET": GET, "HEAD": HEAD, "POST": POST, "PUT": PUT, "DELETE": DELETE, "OPTIONS": OPTIONS, "TRACE": TRACE, "PATCH": PATCH,
		"get": MethodOther, "GETS": MethodOther, "PURGE": MethodOther,
	} {
		var p Parser
		var h Head
		if done, err := p.Parse([]byte(name+" / HTTP/1.0\r\n\r\n"), &h); !done || err != nil || h.Method != want {
			t.Errorf("Parse of a %s request = %v, %v with method %d; want true, nil with method %d", name, done, err, h.Method, want)
		}
	}
}

func TestFormsOfTheTarget(t *testing.T) {
	for _, c := range []struct {
		line                      string
		form                      Form
		scheme, authority, origin string
	}{
		{"GET /a?b HTTP/1.0", OriginForm, "", "", "/a?b"},
		{"GET //a/b HTTP/1.0", OriginForm, "", "", "//a/b"},
		{"OPTIONS * HTTP/1.0", AsteriskForm, "", "", "*"},
		{"CONNECT a:1 HTTP/1.0", AuthorityForm, "", "a:1", ""},
		{"GET http://[::1]:8/a?b HTTP/1.0", AbsoluteForm, "http", "[::1]:8", "/a?b"},
		{"GET http://a HTTP/1.0", AbsoluteForm, "http", "a", ""},
		{"GET hTTpS://a?b/c HTTP/1.0", AbsoluteForm, "hTTpS", "a", "?b/c"},
	} {
		in := c.line + "\r\n\r\n"
		var p Parser
		var h Head
		if done, err := p.Parse([]byte(in), &h); !done || err != nil {
			t.Fatalf("Parse(%q) = %v, %v; want true, nil", c.line, done, err)
		}
		if h.Form != c.form || h.Scheme.In(in) != c.scheme || h.Authority.In(in) != c.authority || h.Origin.In(in) != c.origin {
			t.Errorf("Parse(%q) gives %s, want Form=%v Scheme=%q Authority=%q Origin=%q", c.line, describe(&h, in), c.form, c.scheme, c.authority, c.origin)
		}
	}
}

func TestConnectionPersistence(t *testing.T) {
	for in, want := range map[string]bool{
		"HTTP/1.1 200¶¶":                                   true,
		"HTTP/1.1 200¶Connection: close¶¶":                 false,
		"HTTP/1.1 200¶Connection: keep-alive, x, CLOSE¶¶":  false,
		"HTTP/1.0 200¶¶":                                   false,
		"HTTP/1.0 200¶Connection: Keep-Alive¶¶":            true,
		"HTTP/1.0 200¶Connection: close, keep-alive¶¶":     false,
		"HTTP/1.7 200¶Connection: x¶¶":                     true,
		"HTTP/1.0 200¶Keep-Alive: 5¶Proxy-Connection: x¶¶": false,
		"HTTP/1.1 200¶Connection: keep-alive;¶¶":           false,
		"HTTP/1.1 204¶Content-Length: 0¶¶":                 true,
		"HTTP/1.1 204¶Content-Length: 5¶¶":                 false,
		"HTTP/1.1 204¶Transfer-Encoding: chunked¶¶":        false,
		"HTTP/1.1 304¶Content-Length: 5¶¶":                 true,
		"HTTP/1.1 304¶Transfer-Encoding: chunked¶¶":        false,
		"HTTP/1.1 200¶Transfer-Encoding: identity¶¶":       false,
	} {
		p := Parser{}
		p.Reset(Response)
		var h Head
		if done, err := p.Parse(message{text: in}.bytes(), &h); !done || err != nil {
			t.Fatalf("Parse(%q) = %v, %v; want true, nil", in, done, err)
		}
		if h.Persistent() != want {
			t.Errorf("Persistent() for %q = %v, want %v", in, !want, want)
		}
	}
}

func TestParserRepeatsItsFinalResult(t *testing.T) {
	p := Parser{Limits: tight}
	var h Head
	in := []byte("GET / HTTP/1.1\r\nHost: a\r\n\r\n")
	for range 2 {
		if done, err := p.Parse(in, &h); !done || err != nil || h.Size != len(in) || len(h.Fields) != 1 {
			t.Fatalf("Parse = %v, %v with size %d and %d fields; want true, nil with size %d and 1 field", done, err, h.Size, len(h.Fields), len(in))
		}
	}
	p.Reset(Response)
	for range 2 {
		if done, err := p.Parse(in, &h); done || err != ErrVersionInvalid {
			t.Fatalf("Parse of a request as a response = %v, %v; want false, ErrVersionInvalid", done, err)
		}
	}
	p.Reset(Request) // must leave nothing of the previous head
	in = []byte("GET / HTTP/1.0\r\n\r\n")
	if done, err := p.Parse(in, &h); !done || err != nil || h.HasHost || len(h.Fields) != 0 || p.Limits != tight {
		t.Fatalf("Parse after Reset = %v, %v with head %s and limits %+v; want true, nil, no fields and limits %+v", done, err, describe(&h, string(in)), p.Limits, tight)
	}
}

func TestDefaultLimits(t *testing.T) {
	head := func(fields, size int) []byte {
		s := "GET / HTTP/1.1\r\nHost: a\r\n" + strings.Repeat("A:b\r\n", fields-2)
		return []byte(s + "A:" + strings.Repeat("b", size-len(s)-6) + "\r\n\r\n")
	}
	for _, c := range []struct {
		fields, size int
		want         Reason
	}{
		{DefaultFields, DefaultHead, ok},
		{DefaultFields + 1, DefaultHead, ErrTooManyFields},
		{DefaultFields, DefaultHead + 1, ErrHeadTooLarge},
	} {
		if o := parse(Request, Limits{}, head(c.fields, c.size)); o.Reason != c.want || o.Done != (c.want == ok) {
			t.Errorf("Parse of %d fields in %d bytes = %v, %q; want %v, %q", c.fields, c.size, o.Done, o.Reason, c.want == ok, c.want)
		}
	}
}

func TestEveryNamedFieldIsFound(t *testing.T) {
	for id := Other + 1; int(id) < len(fieldNames); id++ {
		for _, name := range []string{fieldNames[id], strings.ToUpper(fieldNames[id])} {
			if got := fieldIDOf([]byte(name)); name == "" || got != id {
				t.Errorf("fieldIDOf(%q) = %d, want %d and a name that is not empty", name, got, id)
			}
		}
		for _, name := range []string{"~" + fieldNames[id][1:], fieldNames[id] + "x", strings.ReplaceAll(fieldNames[id], "-", "_") + "_"} {
			if got := fieldIDOf([]byte(name)); got != Other {
				t.Errorf("fieldIDOf(%q) = %d, want Other", name, got)
			}
		}
	}
	if LoadMetricsJSON != FieldID(len(fieldNames)-1) {
		t.Errorf("fieldNames has %d entries, want %d, one for each FieldID", len(fieldNames), LoadMetricsJSON+1)
	}
}

func TestByteClassesMatchTheirDefinitions(t *testing.T) {
	for c := range 256 {
		is := func(set string) bool { return strings.IndexByte(set, byte(c)) >= 0 }
		const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
		for _, w := range []struct {
			name string
			bit  uint8
			want bool
		}{
			{"token", isToken, is(letters + "0123456789!#$%&'*+-.^_`|~")},
			{"target", isTarget, c > ' ' && c < 0x7f && c != '#'},
			{"host", isHost, is(letters + "0123456789-._~!$&'()*+;=")},
			{"IPv6", isIPv6, is("0123456789abcdefABCDEF:.")},
			{"hexadecimal", isHex, is("0123456789abcdefABCDEF")},
			{"digit", isDigit, is("0123456789")},
		} {
			if got := class[c]&w.bit != 0; got != w.want {
				t.Errorf("%q is in the class %s: got %v, want %v", rune(c), w.name, got, w.want)
			}
		}
		// Put the byte at each position of a word, and after the last whole word.
		for i := range 20 {
			b := []byte("abcdefgh\xe9\tcdefghabcd")
			b[i] = byte(c)
			want := len(b)
			if (c < ' ' && c != '\t') || c == 0x7f {
				want = i
			}
			if got := spanText(b); got != want {
				t.Errorf("spanText(%q) = %d, want %d", b, got, want)
			}
		}
	}
}

func TestEveryReasonIsCoveredAndDescribed(t *testing.T) {
	met := map[Reason]bool{}
	each(func(_ Kind, m message) { met[m.want] = true })
	for _, m := range bodies {
		met[m.want] = true
	}
	codes := map[string]bool{}
	for r := Reason(1); r < endOfReasons; r++ {
		if !met[r] {
			t.Errorf("no test case expects the reason %s", r.Code())
		}
		if r.Code() == "" || codes[r.Code()] || strings.Trim(r.Code(), "abcdefghijklmnopqrstuvwxyz_01239") != "" {
			t.Errorf("Reason(%d).Code() = %q, want a unique snake_case code", r, r.Code())
		}
		codes[r.Code()] = true
		if r.Error() == "" {
			t.Errorf("reason %s has an empty error message", r.Code())
		}
		switch r.Status() {
		case 400, 414, 417, 431, 501, 505:
		default:
			t.Errorf("reason %s: Status() = %d, want 400, 414, 417, 431, 501 or 505", r.Code(), r.Status())
		}
	}
	if Reason(255).Error() != Reason(0).Error() || Reason(255).Code() != "none" || Reason(255).Status() != 400 {
		t.Errorf(`Reason(255) has message %q, code %q and status %d; want %q, "none" and 400`, Reason(255).Error(), Reason(255).Code(), Reason(255).Status(), Reason(0).Error())
	}
}
