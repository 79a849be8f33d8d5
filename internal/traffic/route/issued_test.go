package route

import (
	"strings"
	"testing"

	"roost/internal/core"
)

// issuedIDs maps response bodies to the value that each issues under the name id.
func issuedIDs() map[string]string {
	return map[string]string{
		`{"id":"a"}`:                            "a",
		"{\n \"id\" :\n 17\n}":                  "17",
		`0{"sid":"x","ids":"y","id":"a"}`:       "a",
		`{"id":null,"job":{"id":"a"},"id":"b"}`: "a",
		`{"sort":"id","id":"a\/b"}`:             "a/b",
		`{"id":"x?id=b&y"}`:                     "x?id=b&y",
		"data: /messages?id=a%2Db\n\n":          "a-b",
		`/poll?x=1&id=a`:                        "a",
		`{"echo":"{\"id\":\"a\"}"}`:             "",
		`{"id":"a\"b"}`:                         "",
		`{"id":""}`:                             "",
		`{"id":"cut`:                            "",
		`id=a`:                                  "",
		"?id=" + strings.Repeat("a", 600):       "",
	}
}

// findInPieces searches a body that arrives in pieces of the given size.
func findInPieces(body string, size int) string {
	p := core.KeyProgram{Ops: []core.KeyOp{{From: core.FromJSON, Name: "params.id"}}}
	for searched := 0; searched < len(body); searched += size {
		end := min(searched+size, len(body))
		if key, next := FindIssued(&p, body[:end], 0, searched, end == len(body), nil); next > 0 {
			return string(key)
		}
	}
	return ""
}

func TestFindIssued(t *testing.T) {
	for body, want := range issuedIDs() {
		if got := findInPieces(body, len(body)); got != want {
			t.Errorf("FindIssued(%q) = %q, want %q", body, got, want)
		}
	}
}

func FuzzFindIssued(f *testing.F) {
	for body := range issuedIDs() {
		f.Add(body, uint8(0))
	}
	f.Fuzz(func(t *testing.T, body string, size uint8) {
		body = body[:min(len(body), MaxIssued)]
		if got, want := findInPieces(body, int(size)+1), findInPieces(body, len(body)); got != want || len(got) > maxIssuedValue {
			t.Errorf("FindIssued(%q) = %q in pieces of %d, and %q at once; want the same short key", body, got, int(size)+1, want)
		}
	})
}

func TestFollowLocation(t *testing.T) {
	for location, want := range map[string]string{
		"/x?to=http://y/z#f": "h/x?to=http://y/z",
		"HTTPS://other:1/x":  "other:1/x",
		"//other?x":          "other/?x",
		"http://other":       "other/",
		"x":                  "h/a/b/x",
		"./x":                "h/a/b/x",
		"../../x":            "h/x",
		"?x":                 "h/a/b/c?x",
	} {
		r := core.Request{Method: "POST", Host: "h", Path: "/a/b/c", Scratch: &core.Scratch{Text: func(b []byte) string { return string(b) }}}
		FollowLocation(&r, location, nil)
		if got := r.Host + r.Target; got != want || r.Method != "GET" {
			t.Errorf("FollowLocation(%q) = %s %s, want GET %s", location, r.Method, got, want)
		}
	}
}
