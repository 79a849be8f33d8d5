package config

import (
	"strings"
	"testing"

	"roost/internal/core"
)

func TestNodeParsesTheSyntaxOfTheFile(t *testing.T) {
	for text, want := range map[string]core.Node{
		"A.internal:8080":    {ID: "a.internal:8080", Addr: "a.internal:8080", Weight: 1000},
		"[2001:DB8::0:1]:80": {ID: "[2001:db8::1]:80", Addr: "[2001:db8::1]:80", Weight: 1000},
		"Big=10.0.0.2:80*.5": {ID: "Big", Addr: "10.0.0.2:80", Weight: 500},
		"unix:/run//a.sock":  {ID: "unix:/run/a.sock", Addr: "unix:/run/a.sock", Weight: 1000},
		"http://A:8080/":     {ID: "a:8080", Addr: "a:8080", Weight: 1000},
		"b=HTTP://[::1]/*2":  {ID: "b", Addr: "[::1]:80", Weight: 2000},
		" a:80/\r\n":         {ID: "a:80", Addr: "a:80", Weight: 1000},
		"m=169.254.1.1:80":   {ID: "m", Addr: "169.254.1.1:80", Weight: 1000}, // its pool may allow it
	} {
		n, err := Node(text)
		if err != nil || n.ID != want.ID || n.Addr != want.Addr || n.Weight != want.Weight || n.Sources != nil {
			t.Errorf("Node(%q) = %+v, %v; want %+v", text, n, err, want)
		}
	}
}

func TestInvalidNodeErrorHasReasonAndHint(t *testing.T) {
	for text, want := range map[string]string{
		"":                "read node \"\": the address is empty",
		"a":               `read node "a": "a" has no port; write for example "a:8080"`,
		"8080":            `read node "8080": "8080" is a port without a host; write for example "10.0.0.11:8080"`,
		"https://a":       `read node "https://a": TLS to nodes is set on the pool, not in the address; write "a:443"`,
		"http://a:80/x":   `read node "http://a:80/x": a node address cannot have a path: the request's path is used; write "a:80"`,
		"ftp://a:80":      `read node "ftp://a:80": an address cannot have a scheme; write "a:80"`,
		"/run/a.sock":     `read node "/run/a.sock": a unix socket path needs the prefix unix:; write "unix:/run/a.sock"`,
		"a b=c:80":        `read node "a b=c:80": "a b" is not a valid name: use letters and digits, and - _ . after the first character`,
		"a:80*0":          `read node "a:80*0": "0" is out of range (0.001 to 1000)`,
		"0.0.0.0:80":      `read node "0.0.0.0:80": 0.0.0.0 is not a unicast address`,
		"unix:/\xe4":      `read node "unix:/\xe4": a unix socket path must be UTF-8 without control characters`,
		"unix:run/a.sock": `read node "unix:run/a.sock": the path of a unix socket must be absolute; write for example unix:/run/app.sock`,
	} {
		if _, err := Node(text); err == nil || err.Error() != want {
			t.Errorf("Node(%q) = %v, want the error %s", text, err, want)
		}
	}
	if _, err := Node(strings.Repeat("a", 1<<20) + ":80"); err == nil || len(err.Error()) > 500 {
		t.Errorf("Node of a 1 MiB address = %.600v, want an error of at most 500 bytes", err)
	}
}

func TestErrorsAreExposedAsDiagnostics(t *testing.T) {
	_, ds := parse("roost.yaml", []byte("pools: { fn: { homse: 3 }, b: {} }\nroutes: [ { pool: fn, key: pth } ]\n"), testSystem(t))
	errors, warnings := ds.Mistakes()
	want := []core.Mistake{
		{File: "roost.yaml", Line: 1, Column: 16, Path: "pools.fn", Code: "unknown", Message: `unknown setting "homse"`, Fix: `did you mean "homes"?`},
		{File: "roost.yaml", Line: 2, Column: 28, Path: "routes[0].key", Code: "key", Message: `"pth" is not a part of a request`, Fix: `did you mean "path"?`},
	}
	if len(errors) != 2 || errors[0] != want[0] || errors[1] != want[1] || warnings != nil {
		t.Errorf("Mistakes() = %+v, %+v; want the errors %+v and no warnings", errors, warnings, want)
	}
	_, ds = parse("roost.yaml", []byte("pools: { fn: { nodes: [] } }\n"), testSystem(t))
	if errors, warnings := ds.Mistakes(); errors != nil || len(warnings) != 1 || warnings[0].Code != "empty_pool" || warnings[0].Line != 1 {
		t.Errorf("Mistakes() of an empty pool = %+v, %+v; want no errors and one empty_pool warning in line 1", errors, warnings)
	}
}

func TestDrainingEveryNodeIsAWarning(t *testing.T) {
	for other, want := range map[string]bool{"": true, "127.0.0.1:2": false, `"dns:app.test:80"`: false} {
		_, diags := Parse("roost.yaml", []byte(`pools: { p: { nodes: [ { address: "127.0.0.1:1", drain: true }, `+other+` ] } }`))
		var report strings.Builder
		diags.Text(&report)
		if got := strings.Contains(report.String(), "every node of the pool"); got != want || diags.Failed() {
			t.Errorf("beside %q: warning = %v, want %v and no error\n%s", other, got, want, &report)
		}
	}
}
