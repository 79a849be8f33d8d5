package h1

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"
)

// The models below parse whole messages with regular expressions and splitting. They are slow, need all input at once and
// give no reason for a rejection, but they are short enough to check by reading.

// latin converts each byte to one rune, so that regular expressions match bytes.
func latin(b []byte) string {
	r := make([]rune, len(b))
	for i, c := range b {
		r[i] = rune(c)
	}
	return string(r)
}

const tchar = "[-!#$%&'*+.^_`|~0-9A-Za-z]"

var (
	requestLine = regexp.MustCompile("^(" + tchar + "{1,32}) ([!\"$-~\u0080-\u00ff]+) HTTP/1\\.([0-9])$")
	statusLine  = regexp.MustCompile("^HTTP/1\\.([0-9]) ([1-9][0-9][0-9])(?: ([\t -~\u0080-\u00ff]*))?$")
	line        = regexp.MustCompile("^(" + tchar + "+):[ \t]*((?:[!-~\u0080-\u00ff](?:[\t -~\u0080-\u00ff]*[!-~\u0080-\u00ff])?)?)[ \t]*$")
	hostport    = regexp.MustCompile(`^([-0-9A-Za-z._~!$&'()*+;=]+|\[[0-9A-Fa-f.]*:[0-9A-Fa-f.]*:[0-9A-Fa-f.:]*\])(?::([0-9]{1,5}))?$`)
	uri         = regexp.MustCompile(`^(?i:(https?))://([^/?@]+)([/?].*)?$`)
	tokens      = regexp.MustCompile("^" + tchar + "*$")
	protocol    = regexp.MustCompile("^(" + tchar + "+(/" + tchar + "+)?)?$")
	digits      = regexp.MustCompile("^[0-9]{1,18}$")
	sizeLine    = regexp.MustCompile("^([0-9A-Fa-f]{1,16})[ \t]*(;[\t -~\u0080-\u00ff]*)?$")
)

// model is a head as parsed by the reference model.
type model struct {
	size                                              int
	start                                             []string // method, target, minor; or minor, status, phrase
	fields                                            [][2]string
	form                                              Form
	scheme, authority, origin                         string
	length                                            int64
	chunked, close, keepAlive, expect, trailers, host bool
	upgrade                                           string
	options                                           []string
}

// values returns the values of all fields with the given name.
func (w *model) values(name string) (vs []string) {
	for _, f := range w.fields {
		if strings.EqualFold(f[0], name) {
			vs = append(vs, f[1])
		}
	}
	return vs
}

func (w *model) list(name string) (els []string) {
	for _, v := range w.values(name) {
		for el := range strings.SplitSeq(v, ",") {
			els = append(els, strings.Trim(el, " \t"))
		}
	}
	return els
}

func sameHost(host, authority string, port string) bool {
	h := hostport.FindStringSubmatch(host)
	a := hostport.FindStringSubmatch(authority)
	number := func(s string) int {
		if s == "" {
			s = port
		}
		n, _ := strconv.Atoi(s)
		return n
	}
	return strings.EqualFold(h[1], a[1]) && number(h[2]) == number(a[2])
}

func validHost(s string) bool {
	m := hostport.FindStringSubmatch(s)
	if m == nil {
		return false
	}
	n, _ := strconv.Atoi(m[2])
	return n <= 65535
}

// read is the reference model of Parser. If ok is true, Parser must accept the head with the result w; otherwise it must not accept it.
func read(k Kind, l Limits, in []byte) (w model, ok bool) {
	text := latin(in)
	before := 0
	if k == Request && strings.HasPrefix(text, "\r\n") {
		before = 2
	}
	eol := "\r\n"
	if first, _, _ := strings.Cut(text, "\n"); k == Response && !strings.HasSuffix(first, "\r") {
		eol = "\n"
	}
	head, _, found := strings.Cut(text[before:], eol+eol)
	w.size = before + len([]rune(head)) + 2*len(eol)
	if !found || w.size > l.Head {
		return w, false
	}
	lines := strings.Split(head, eol)
	if k == Request {
		w.start = requestLine.FindStringSubmatch(lines[0])
	} else {
		w.start = statusLine.FindStringSubmatch(lines[0])
	}
	if w.start == nil || len(lines)-1 > l.Fields {
		return w, false
	}
	w.start = w.start[1:]
	for _, s := range lines[1:] {
		if name, value, _ := strings.Cut(s, ":"); k == Response && tokens.MatchString(strings.TrimRight(name, " \t")) && strings.Contains(s, ":") {
			s = strings.TrimRight(name, " \t") + ":" + value
		}
		m := line.FindStringSubmatch(s)
		if m == nil {
			return w, false
		}
		w.fields = append(w.fields, [2]string{m[1], m[2]})
	}
	minor := w.start[0]
	method := ""
	status := w.start[1]
	if k == Request {
		minor = w.start[2]
		method = w.start[0]
		status = ""
	}
	old := minor == "0"

	w.length = -1
	lengths := w.values("Content-Length")
	codings := w.values("Transfer-Encoding")
	switch {
	case k == Response:
		lengths = w.list("Content-Length")
		codings = nil
		for _, v := range w.values("Transfer-Encoding") {
			if strings.EqualFold(v, "identity") {
				w.close = true
			} else {
				codings = append(codings, strings.Split(v, ",")...)
			}
		}
	case len(lengths)+len(codings) > 1:
		return w, false
	}
	for _, v := range lengths {
		n, _ := strconv.ParseInt(v, 10, 64)
		if !digits.MatchString(v) || (w.length >= 0 && w.length != n) {
			return w, false
		}
		w.length = n
	}
	for _, v := range codings {
		if !strings.EqualFold(strings.Trim(v, " \t"), "chunked") || old {
			return w, false
		}
		w.chunked = true
	}
	twice := w.chunked && w.length >= 0
	if w.chunked || w.length > 0 {
		switch {
		case method == "TRACE", method == "CONNECT", strings.HasPrefix(status, "1") && status != "101" && w.length > 0:
			return w, false
		case status == "204", strings.HasPrefix(status, "1"), status == "304" && w.chunked:
			w.chunked = false
			w.length = -1
			w.close = true
		case twice:
			return w, false
		}
	}

	asked := false
	for _, o := range w.list("Connection") {
		switch name := strings.ToLower(o); {
		case !tokens.MatchString(o) && k == Response:
			w.close = true
		case !tokens.MatchString(o):
			return w, false
		case o == "":
		case name == "close":
			w.close = true
		case name == "keep-alive":
			w.keepAlive = true
		case name == "upgrade":
			asked = true
		default:
			id := fieldIDOf([]byte(o))
			mine := []FieldID{Other, Connection, HTTP2Settings, KeepAlive, ProxyAuthenticate, ProxyAuthorization, ProxyConnection, TE, Trailer}
			if k == Response {
				mine = append(mine, ContentLength, TransferEncoding)
			}
			if !slices.Contains(mine, id) {
				return w, false
			}
			w.options = append(w.options, o)
		}
	}
	if len(w.options) > 8 {
		return w, false
	}
	if v := w.values("Upgrade"); len(v) > 0 && ((asked && !old) || status == "101") {
		bad := slices.ContainsFunc(v, func(s string) bool { return !strings.EqualFold(s, v[0]) })
		for _, p := range w.list("Upgrade") {
			bad = bad || !protocol.MatchString(p)
		}
		if bad && (k == Request || status == "101") {
			return w, false
		}
		if !bad {
			w.upgrade = v[len(v)-1]
		}
	}
	if k == Response {
		return w, true
	}

	for _, v := range w.values("Expect") {
		if !old && !strings.EqualFold(v, "100-continue") && v != "" {
			return w, false
		}
		w.expect = w.expect || (!old && v != "")
	}
	for _, v := range w.list("TE") {
		w.trailers = w.trailers || strings.EqualFold(v, "trailers")
	}
	target := w.start[1]
	port := "80"
	w.origin = target
	var raw []byte
	for _, r := range target {
		raw = append(raw, byte(r))
	}
	if !utf8.Valid(raw) {
		return w, false
	}
	switch m := uri.FindStringSubmatch(target); {
	case method == "CONNECT":
		w.form = AuthorityForm
		w.authority = target
		w.origin = ""
		h := hostport.FindStringSubmatch(target)
		if !validHost(target) || h[2] == "" {
			return w, false
		}
		port = h[2]
	case target[0] == '/':
	case target == "*" && method == "OPTIONS":
		w.form = AsteriskForm
	case m != nil && validHost(m[2]):
		w.form = AbsoluteForm
		w.scheme = m[1]
		w.authority = m[2]
		w.origin = m[3]
		if len(w.scheme) == 5 {
			port = "443"
		}
	default:
		return w, false
	}
	hosts := w.values("Host")
	w.host = len(hosts) == 1
	switch {
	case len(hosts) > 1, len(hosts) == 0 && !old:
		return w, false
	case len(hosts) == 0:
	case hosts[0] == "":
		return w, w.form == AsteriskForm
	case !validHost(hosts[0]), w.authority != "" && !sameHost(hosts[0], w.authority, port):
		return w, false
	}
	return w, true
}

// compare returns an error if the parser and the model disagree about a head.
func compare(k Kind, l Limits, in []byte) error {
	p := Parser{Limits: l}
	p.Reset(k)
	var h Head
	done, err := p.Parse(in, &h)
	w, accepted := read(k, l, in)
	if done != accepted {
		return fmt.Errorf("Parse = %v, %v; want done = %v as in the model", done, err, accepted)
	}
	if !done {
		return nil
	}
	get := func(s Span) string { return latin(in[s.Off:s.End]) }
	got := model{
		size: h.Size, form: h.Form, scheme: get(h.Scheme), authority: get(h.Authority), origin: get(h.Origin), length: h.Length,
		chunked: h.Chunked, close: h.Close, keepAlive: h.KeepAlive, expect: h.Expect100, trailers: h.TETrailers, host: h.HasHost,
		upgrade: get(h.Upgrade), start: []string{get(h.MethodName), get(h.Target), ""},
	}
	minor := &got.start[2]
	if k == Response {
		got.start = []string{"", strconv.Itoa(int(h.Status)), get(h.Reason)}
		minor = &got.start[0]
	}
	*minor = strconv.Itoa(int(h.Minor))
	if m := slices.Index([]string{"2", "3", "4", "5", "6", "7", "8", "9"}, w.start[2*(1-int(k))]); m >= 0 {
		w.start[2*(1-int(k))] = "1"
	}
	for _, f := range h.Fields {
		got.fields = append(got.fields, [2]string{get(f.Name), get(f.Value)})
	}
	for _, o := range h.ConnOptions[:h.NOptions] {
		got.options = append(got.options, get(o))
	}
	if a, b := fmt.Sprintf("%+v", got), fmt.Sprintf("%+v", w); a != b {
		return fmt.Errorf("parsed head:\n%s\nwant, as in the model:\n%s", a, b)
	}
	return nil
}

// unchunk is the reference model of a chunked Body. complete is false if the message is truncated or invalid.
func unchunk(in []byte) (payload, trailer string, used int, complete bool) {
	text := string(in)
	ahead := 0
	for {
		size, rest, found := strings.Cut(text, "\r\n")
		m := sizeLine.FindStringSubmatch(latin([]byte(size)))
		if !found || m == nil {
			return
		}
		n, err := strconv.ParseInt(m[1], 16, 64)
		ext := len(size) - len(m[1])
		if err != nil || ext > 256 || ahead+ext > 4096 {
			return
		}
		ahead = int(max(0, int64(ahead+ext)-n))
		text = rest
		if n == 0 {
			break
		}
		payload += text[:min(n, int64(len(text)))]
		if int64(len(text))-2 < n || text[n:n+2] != "\r\n" {
			return
		}
		text = text[n+2:]
	}
	for left, fields := 8192, 0; ; fields++ {
		l, rest, found := strings.Cut(text, "\r\n")
		if left -= len(l) + 2; !found || left < 0 {
			return
		}
		text = rest
		if l == "" {
			return payload, trailer, len(in) - len(text), true
		}
		m := line.FindStringSubmatch(latin([]byte(l)))
		if m == nil || fields == 64 {
			return
		}
		// Take the value from the original bytes, not from the runes of latin.
		value := strings.Trim(l[len(m[1])+1:], " \t")
		trailer += m[1] + "=" + value + ";"
	}
}

func compareBody(in []byte) error {
	d := drain(Body{Framing: ByChunks}, in)
	payload, trailer, used, complete := unchunk(in)
	if d.done != complete || d.payload != payload || d.trailer != trailer || (complete && d.used != used) {
		return fmt.Errorf("body gives %+v; want payload %q, trailer %q, used %d, done %v as in the model", d, payload, trailer, used, complete)
	}
	return nil
}

// standard returns an error if h1 accepts a request that net/http parses differently. net/http may accept more than h1.
func standard(l Limits, in []byte) error {
	p := Parser{Limits: l}
	var h Head
	if done, _ := p.Parse(in, &h); !done {
		return nil
	}
	d := drain(RequestBody(&h), in[h.Size:])
	if !d.done {
		return nil
	}
	text := string(in)
	r, err := http.ReadRequest(bufio.NewReader(strings.NewReader(strings.TrimPrefix(text, "\r\n"))))
	var target *url.Error
	switch {
	case errors.As(err, &target), err != nil && strings.Contains(err.Error(), "bad trailer key"):
		return nil // net/http also validates the target and the Trailer field
	case err != nil:
		return fmt.Errorf("net/http rejects a request that h1 accepts: %w", err)
	}
	fields := map[string][]string{}
	theirs := map[string][]string{}
	for _, f := range h.Fields {
		if f.ID != Host && f.ID != Trailer && f.ID != TransferEncoding {
			name := http.CanonicalHeaderKey(f.Name.In(text))
			fields[name] = append(fields[name], f.Value.In(text))
		}
	}
	for name, v := range r.Header {
		if name != "Trailer" && (name != "Cache-Control" || fields[name] != nil) { // net/http derives Cache-Control from Pragma
			theirs[name] = v
		}
	}
	host := h.Host.In(text)
	if h.Authority.Len() > 0 {
		host = h.Authority.In(text)
	}
	body, err := io.ReadAll(r.Body)
	if err != nil && regexp.MustCompile("(?m)^[0-9A-Fa-f]+[ \t]+;").Match(in[h.Size:]) {
		return nil // net/http rejects white space before a chunk extension
	}
	got := fmt.Sprintf("%q %q %d %q %q %q %v", h.MethodName.In(text), h.Target.In(text), h.Minor, host, fields, d.payload, h.Chunked)
	want := fmt.Sprintf("%q %q %d %q %q %q %v", r.Method, r.RequestURI, min(r.ProtoMinor, 1), r.Host, theirs, body, slices.Equal(r.TransferEncoding, []string{"chunked"}))
	if got != want || err != nil {
		return fmt.Errorf("request %q parsed as\n%s\nwant, as in net/http (body error %v):\n%s", text, got, err, want)
	}
	return nil
}

// write serializes a parsed head, as a proxy would.
func write(h *Head, text string) []byte {
	out := []byte(fmt.Sprintf("HTTP/1.%d %03d %s\r\n", h.Minor, h.Status, h.Reason.In(text)))
	if h.Kind == Request {
		out = []byte(fmt.Sprintf("%s %s HTTP/1.%d\r\n", h.MethodName.In(text), h.Target.In(text), h.Minor))
	}
	for _, f := range h.Fields {
		out = AppendField(out, f.Name.In(text), f.Value.In(text))
	}
	return append(out, "\r\n"...)
}

// rewritten returns an error if an accepted head changes when it is serialized and parsed again.
func rewritten(k Kind, l Limits, in []byte) error {
	p := Parser{Limits: l}
	p.Reset(k)
	var h, again Head
	if done, _ := p.Parse(in, &h); !done {
		return nil
	}
	out := write(&h, string(in))
	p = Parser{Limits: Limits{Head: 4*l.Head + 100, Fields: l.Fields}}
	p.Reset(k)
	if done, err := p.Parse(out, &again); !done || err != nil || again.Size != len(out) {
		return fmt.Errorf("Parse of the serialized head %q = %v, %v with size %d; want true, nil with size %d", out, done, err, again.Size, len(out))
	}
	h.Size = again.Size
	if a, b := describe(&h, string(in)), describe(&again, string(out)); a != b {
		return fmt.Errorf("head after a round trip:\n%s\nwant\n%s", b, a)
	}
	return nil
}

func TestTablesAgreeWithTheModels(t *testing.T) {
	each(func(k Kind, m message) {
		in := m.bytes()
		if err := errors.Join(compare(k, tight, in), rewritten(k, tight, in)); err != nil {
			t.Errorf("kind %d, %s: head %q: %v", k, m.name, m.text, err)
		}
		if err := standard(tight, append(in, "12345\r\n0\r\n\r\n"...)); k == Request && err != nil {
			t.Errorf("%s: %q differs from net/http: %v", m.name, m.text, err)
		}
	})
	for _, c := range bodies {
		if err := compareBody(c.bytes()); err != nil {
			t.Errorf("%s: body differs from the model: %v", c.name, err)
		}
	}
}

// generator builds random messages from mostly valid pieces, and sometimes corrupts a byte.
type generator struct{ *rand.Rand }

func (d generator) one(of string) string {
	all := strings.Split(of, "¦")
	return strings.ReplaceAll(all[d.IntN(len(all))], "¶", "\r\n")
}

// most picks from good five times out of six, and otherwise from odd.
func (d generator) most(good, odd string) string {
	if d.IntN(6) > 0 {
		return d.one(good)
	}
	return d.one(odd)
}

func (d generator) fields() (s string) {
	for range d.IntN(6) {
		switch name := d.most("X¦Y-Z¦~¦Connection", "content-length¦transfer-encoding¦Upgrade¦te¦Host¦Expect¦Content-Length ¦Keep-Alive"); name {
		case "Connection", "Upgrade":
			s += name + ": " + d.most("close¦keep-alive,upgrade¦Close, x , te¦h2c/1,a", "host¦a b¦a,b,c,d,e,f,g,h¦i,j")
		case "transfer-encoding":
			s += name + ": " + d.most("chunked¦Chunked ", "gzip, chunked¦chunked, chunked¦")
		case "content-length":
			s += name + ":" + d.most("5¦ 0 ", "5,5¦+5¦")
		default:
			s += name + d.one(":¦: ¦:\t ¦:") + d.one("¦a¦100-continue¦trailers¦a.example¦[::1]:9¦b\tc \xff¦\"q\"¦long long long long long long")
		}
		s += d.most("¶", "¶¦ ¶¦\n¦¶ ¦\t¶")
	}
	return s
}

func (d generator) head(k Kind) []byte {
	s := d.most("HTTP/1.1¦HTTP/1.0", "HTTP/1.5¦HTTP/2.0") + " " + d.most("200¦204¦101¦304", "100¦999¦42") + d.most(" OK¦ ¦", " Not \tFound¦x") + d.most("¶", "\n")
	if k == Request {
		s = d.most("", "¶¦¶¶") + d.most("GET¦POST¦OPTIONS", "CONNECT¦TRACE¦get¦M-X") + d.most(" ", "¦  ") +
			d.most("/¦/a/b?c=d¦http://a.example/x", "*¦https://a.example:443¦http://A.example?q¦a.example:80¦[::1]:9¦//a¦/é¦http://u@a/¦/#") +
			d.most(" ", "¦\t¦ ") + d.most("HTTP/1.1¦HTTP/1.1¦HTTP/1.0¦HTTP/1.7", "HTTP/2.0¦") + "\r\n" +
			d.most("Host: a.example¶", "Host: a.EXAMPLE:80¶¦host:[::1]¶¦Host:¶¦")
	}
	return d.corrupt(s + d.fields() + "\r\n" + d.one("¦next"))
}

func (d generator) chunks() []byte {
	s := ""
	for range d.IntN(4) {
		n := 1 + d.IntN(40)
		s += fmt.Sprintf(d.one("%x¦%X¦%02x"), n) + d.most("¦;a¦ ;b=c", " ¦;\"x y\"") + "\r\n" + strings.Repeat(d.one("a¦\r¦\n¦0"), n) + d.most("¶", "¦\n")
	}
	return d.corrupt(s + d.most("0¦000¦0;x", "¦00 ") + "\r\n" + d.fields() + "\r\n" + d.one("¦next"))
}

// corrupt deletes, inserts or replaces a byte, or truncates, in one of three messages.
func (d generator) corrupt(s string) []byte {
	b := []byte(s)
	if d.IntN(3) > 0 {
		return b
	}
	i := d.IntN(len(b))
	odd := "\x00\r\n\t :;,/@\x7f\x80#%[]1aA"
	switch c := odd[d.IntN(len(odd))]; d.IntN(4) {
	case 0:
		return append(b[:i], b[i+1:]...)
	case 1:
		return slices.Insert(b, i, c)
	case 2:
		return b[:i]
	default:
		b[i] = c
	}
	return b
}

func TestRandomMessagesAgreeWithTheModels(t *testing.T) {
	d := generator{rand.New(rand.NewPCG(1, 2))}
	l := Limits{Head: 200, Fields: 5}
	heads := map[Kind]string{Request: "request heads", Response: "response heads"}
	accepted := map[string]int{heads[Request]: 0, heads[Response]: 0, "bodies": 0}
	for range 8000 {
		for _, k := range []Kind{Request, Response} {
			in := d.head(k)
			whole := parse(k, l, in)
			if whole.Done {
				accepted[heads[k]]++
			}
			if err := errors.Join(compare(k, l, in), rewritten(k, l, in)); err != nil {
				t.Fatalf("kind %d: head %q: %v", k, in, err)
			}
			if o := parse(k, l, in, d.IntN(len(in)+1)); o != whole {
				t.Fatalf("kind %d: head %q split in two gives %+v, want %+v", k, in, o, whole)
			}
			if err := standard(l, append(bytes.TrimSuffix(in, []byte("next")), d.chunks()...)); k == Request && err != nil {
				t.Fatalf("%q differs from net/http: %v", in, err)
			}
		}
		in := d.chunks()
		if drain(Body{Framing: ByChunks}, in).done {
			accepted["bodies"]++
		}
		if err := compareBody(in); err != nil {
			t.Fatalf("body %q differs from the model: %v", in, err)
		}
	}
	for what, n := range accepted {
		if n < 1000 {
			t.Errorf("only %d random %s were accepted, want at least 1000 for useful coverage", n, what)
		}
	}
	t.Log(accepted)
}
