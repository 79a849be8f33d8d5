package changes

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestGroupChangesAreListedAndAffectDigest(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{"a.csv": "1,x\n2,y", "same.csv": "2;y\r\n1;x", "swapped.csv": "1,y\n2,x"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	text := `
routes:
  - port: web
    key: [ { from: path, look_up: ` + dir + `/a.csv }, { from: host, look_up: "http://u:hush1@db/a" } ]
    redirect_to_node: { ask: "http://cb/a?t=hush2", when: move, balancer: "lb:1" }
pools:
  p: { keeps: rooms, moves: {}, source: 10.0.0.5, ports: { web: 80, api: 81 }, health: { probe: tcp }, nodes: [ { address: b, public: one } ] }
`
	was := parse(t, text)
	for _, c := range []struct {
		old, new, want string
		shared         bool
	}{
		{"port: web", "port: api", "port web → api", true},
		{"a.csv", "same.csv", "key.look_up.file", false},
		{"a.csv", "swapped.csv", "key.look_up path in 2 entries", true},
		{"db/a", "db/b", "→ .*http://db/b", true},
		{"hush1", "hush3", "secrets in URLs", false},
		{"hush2", "hush3", "secrets in URLs", false},
		{"when: move", "when: start", "→ ask http://cb/a .* at the start", true},
		{"lb:1", "lb:2", "balancer lb:1 → lb:2", false},
		{"keeps: rooms", "keeps: rooms, strict: true", "strict false → true", true},
		{"{}", "when_needed", "moves default → ", true},
		{"{}", "{ rate: 500/s }", "moves default → rate 500/s", true},
		{"10.0.0.5", "10.0.0.6", "source", false},
		{"web: 80", "web: 82", "ports .*web=82", true},
		{"probe: tcp", "probe: mqtt", "health.probe tcp → mqtt", true},
		{"probe: tcp", "port: api", "health.port none → api", true},
		{"public: one", "ports: { web: 1 }", "node b: ports none → .*\n.*public one → none", false},
	} {
		now := parse(t, strings.Replace(text, c.old, c.new, 1))
		if got := strings.Join(Between(was, now), "\n"); !regexp.MustCompile(c.want).MatchString(got) || strings.Contains(got, "hush") {
			t.Errorf("change to %q: Between = %q, want a match for %q and no secret", c.new, got, c.want)
		}
		if differs := ClusterDigest(was) != ClusterDigest(now); differs != c.shared {
			t.Errorf("change to %q: the digest changed: %t, want %t", c.new, differs, c.shared)
		}
	}
}
