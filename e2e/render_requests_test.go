package e2e

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// ruleRequest is sent to Roost and to the programs, which must respond alike.
type ruleRequest struct {
	method         string // by default GET
	target, fields string
	host, from     string // by default a.test, and 127.0.0.1
	listener       int    // index in rulesConfig
	proxyFor       string // the client in a PROXY header
	want           string // a part of Roost's result
}

// restrictedSpellings returns other spellings of the paths that rulesConfig restricts.
func restrictedSpellings() (targets []string) {
	for _, before := range []string{"/", "//", "/x/../", "/./", "/admin/public/../../", "/admin/public/%2e%2e%2f..;/", "/x/..%5c", `/\`, "/%2f", "/;a/"} {
		for _, name := range []string{"admin", "ADMIN", "%61dmin", "%2541dmin", "%25%36%31dmin", "admin.", "admin%20", "t/a/keys", "t//a/Users", "t%2Fa%2Fkeys"} {
			for _, after := range []string{"", "/", "/./x", "%2Fx", "%252fx", ";a/x", `\x`, "%3Fx", "?x", "/a%20b", ".json", "%2Ejson/", `.a\b;c.d`} {
				targets = append(targets, before+name+after)
			}
		}
	}
	return append(targets, strings.Repeat("/", 7000)+"admin", "/"+strings.Repeat("x/../", 1400)+"admin")
}

var renderedRequestID = regexp.MustCompile(`X-Id=[0-9a-f-]{32,36}`)

func rulesNode(t *testing.T) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Powered-By", "node")
		w.Header().Set("X-Node", "node")
		w.Header().Set("X-Frame", "node")
		fmt.Fprint(w, r.Host, " ", r.RequestURI, renderedRequestID.ReplaceAllString(ruleFields(r.Header), "X-Id=ID"))
	}))
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

// ruleFields lists the fields that the rules in rulesConfig may change.
func ruleFields(h http.Header) string {
	var fields []string
	for name, values := range h {
		if (name[0] == 'X' && !strings.HasPrefix(name, "X-Forwarded-")) || name == "Location" {
			fields = append(fields, " "+name+"="+strings.Join(values, ","))
		}
	}
	slices.Sort(fields)
	return strings.Join(fields, "")
}

// send returns the status and the fields of the response, and its body unless that is an error page.
func (q ruleRequest) send(t *testing.T, addresses [3]string) string {
	t.Helper()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(cmp.Or(q.from, "127.0.0.1"))}}
	c, err := dialer.DialContext(t.Context(), "tcp", addresses[q.listener])
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(patience))
	head := strings.TrimSpace(fmt.Sprintf("%s %s HTTP/1.1\nHost: %s\n%s", cmp.Or(q.method, "GET"), q.target, cmp.Or(q.host, "a.test"), q.fields)) + "\n\n"
	if q.proxyFor != "" {
		head = "PROXY TCP4 " + q.proxyFor + " 127.0.0.1 1000 80\n" + head
	}
	io.WriteString(c, strings.ReplaceAll(head, "\n", "\r\n"))
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatalf("%s: %v", q.target, err)
	}
	body, _ := io.ReadAll(resp.Body)
	result := fmt.Sprint(resp.StatusCode)
	switch {
	case resp.StatusCode >= 300 && resp.StatusCode != http.StatusGone:
		body = nil
	case resp.StatusCode == http.StatusOK && resp.Header.Get("X-Node") == "":
		result += " Content-Type=" + resp.Header.Get("Content-Type")
	}
	return result + ruleFields(resp.Header) + " | " + string(body)
}
