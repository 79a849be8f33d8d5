package route

import (
	"encoding/hex"
	"net/netip"
	"strings"
	"testing"

	"roost/internal/core"
)

// rules compiles lines of the form "Name: value | value".
func rules(t testing.TB, lines ...string) (all []core.HeaderRule) {
	t.Helper()
	for _, line := range lines {
		name, values, _ := strings.Cut(line, ":")
		rule, err := ParseHeaderRule(name)
		for text := range strings.SplitSeq(values, "|") {
			if text = strings.TrimSpace(text); text != "" && err == nil {
				var value core.Template
				value, err = ParseValue(text, Scope{})
				rule.Values = append(rule.Values, value)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, rule)
	}
	return all
}

func edit(all []core.HeaderRule, target string, fields ...string) string {
	h, want, _ := BindHeaders(core.HeaderRules{Request: all}, nil)
	r := request("GET", "example.com", target, want, fields...)
	Match(&core.ListenerView{}, r)
	const start = "GET / HTTP/1.1\r\n"
	head := start + strings.Join(append(fields, ""), "\r\n")
	return string(EditFields([]byte(head), len(start), h.Request, &Facts{Request: r, ID: &core.RequestID{Given: "id"}, Scheme: "https"})[len(start):])
}

func TestHeaderRulesSetRemoveAndAppend(t *testing.T) {
	long := strings.Repeat("x", core.MaxKey)
	for _, c := range []struct{ rule, target, fields, want string }{
		{"X-Debug:", "/", "A: 1, x_debug: 1, X-DEBUG: 2, X-Debugger: 3", "A: 1, X-Debugger: 3"},
		{"X-A: {scheme} {client_ip} {request_id} {{}}", "/", "x-a: forged, B: 2", "B: 2, X-A: https 192.0.2.7 id {}"},
		{"+Vary: Cookie", "/", "Vary: Accept", "Vary: Accept, Vary: Cookie"},
		{"X-Org: {header:X-Org} | public", "/", "X-Org: acme", "X-Org: acme"},
		{"X-Org: {header:X-Org} | public", "/", "A: 1", "A: 1, X-Org: public"},
		{"X-User: {query:user}", "/", "A: 1, X-User: forged", "A: 1"},
		{"X-User: {query:user} | none", "/?user=a%0D%0AX-Admin:%201", "A: 1", "A: 1, X-User: none"},
		{"X-User: {query:user} | none", "/?user=a%00", "A: 1", "A: 1, X-User: none"},
		{"X-User: {query:user} | none", "/?user=" + long + "y", "A: 1", "A: 1, X-User: none"},
		{"B: {header:A}", "/", "A: " + long + "y", "A: " + long + "y, B: " + long + "y"},
		{"Host: {query:host}", "/", "Host: example.com", "Host: example.com"},
	} {
		want := strings.ReplaceAll(c.want, ", ", "\r\n") + "\r\n"
		if got := edit(rules(t, c.rule), c.target, strings.Split(c.fields, ", ")...); got != want {
			t.Errorf("EditFields with the rule %q for %.40s = %.100q, want %.100q", c.rule, c.target, got, want)
		}
	}
}

// FuzzHeaderValue checks that one rule never yields more than one field line.
func FuzzHeaderValue(f *testing.F) {
	f.Add("X-A", "{query:a}-{path}", "/p?a=%0d%0aB:%20c")
	f.Add("+X_B", "{cookie:c} {jwt:sub}", "/")
	f.Fuzz(func(t *testing.T, name, text, target string) {
		rule, err := ParseHeaderRule(name)
		value, valueErr := ParseValue(text, Scope{})
		if err != nil || valueErr != nil {
			return
		}
		rule.Values = []core.Template{value}
		if got := edit([]core.HeaderRule{rule}, target); strings.ContainsAny(strings.TrimSuffix(got, "\r\n"), "\r\n\x00") {
			t.Fatalf("EditFields with one rule = %q, want at most one line, without NUL", got)
		}
	})
}

func TestAddressesAndIDsAreFormattedAsByTheStandardLibrary(t *testing.T) {
	for n := range 256 {
		a := netip.AddrFrom4([4]byte{byte(n), 0, 10, byte(255 - n)})
		id := core.RequestID{Random: [16]byte{0: byte(n), 5: 0x9a, 15: byte(255 - n)}}
		if got, want := string(id.AppendTo(AppendAddr(nil, a))), a.String()+hex.EncodeToString(id.Random[:]); got != want {
			t.Errorf("AppendAddr followed by RequestID.AppendTo = %s, want %s", got, want)
		}
	}
}

func TestSameFieldIgnoresCaseAndPunctuation(t *testing.T) {
	for name, want := range map[string]bool{"x-org-1": true, "X_ORG_1": true, "X.Org~1": true, "X-Org-2": false, "XaOrg-1": false, "X-Org-": false, "X-Org--": false} {
		if got := SameField(name, "X-Org-1"); got != want {
			t.Errorf("SameField(%q, X-Org-1) = %t, want %t", name, got, want)
		}
	}
}
