package e2e

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// TestAnnotationTableGivesTheIntendedKeys loads the settings in each row of the table for users of ingress-nginx.
func TestAnnotationTableGivesTheIntendedKeys(t *testing.T) {
	t.Parallel()
	type result struct{ Key, Keeps string }
	// By the first annotation of each row that has settings.
	rows := map[string]result{
		"upstream-hash-by: $request_uri":  {"/page?id=7&room=lobby", "rooms"},
		"upstream-hash-by: $arg_room":     {"lobby", "rooms"},
		"upstream-hash-by: $remote_addr":  {"203.0.113.9", "sessions"},
		`upstream-hash-by-subset: "true"`: {"/page", "cache"},
		"affinity: cookie":                {"r1", "sessions"},
		"session-cookie-max-age":          {"r1", "sessions"},
		"session-cookie-path":             {"r1", "sessions"},
	}
	_, section, _ := strings.Cut(readText(t, "../docs/uses/kubernetes.md"), "## Behind your Gateway")
	_, listeners, _ := strings.Cut(section, "```yaml\nlisteners:")
	listeners, _, _ = strings.Cut(listeners, "routes:")
	row := regexp.MustCompile("(?m)^\\| `([^`]+)`[^|]*\\| (?:`([^`]+)`)?[^|]*\\| (?:`([^`]+)`)?[^|]*\\|$")
	for _, cells := range row.FindAllStringSubmatch(section, -1) {
		annotation := cells[1]
		route := cells[2]
		pool := cells[3]
		if route == "" && pool == "" {
			continue
		}
		if strings.HasPrefix(route, "cookie:") {
			route += `, key: "cookie:route", on_missing_key: set_cookie`
		}
		config := fmt.Sprintf("listeners:%sroutes: [ { %s } ]\npools: { app: { nodes: [ a:80, b:80 ], %s } }\n", listeners, route, pool)
		out := mustRun(t, "", roostBinary(t), "explain", "-o", "json", "-c", files(t.TempDir()).write(t, "roost.yaml", []byte(config)),
			"--client", "10.244.1.2", "-H", "X-Forwarded-For: 203.0.113.9", "-H", "Cookie: route=r1",
			"http://app.example.com/page?id=7&room=lobby")
		var got result
		if err := json.Unmarshal([]byte(out), &got); err != nil {
			t.Fatal(err)
		}
		if want := rows[annotation]; got != want {
			t.Errorf("roost explain with the settings for %s: got %+v, want %+v", annotation, got, want)
		}
		delete(rows, annotation)
	}
	if len(rows) > 0 {
		t.Errorf("the annotation table in the Kubernetes guide lacks the rows %v", rows)
	}
}
