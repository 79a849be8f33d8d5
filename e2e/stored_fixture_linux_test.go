package e2e

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/e2e/releasetest"
)

// Stored data contains addresses, so the fixtures need fixed ports. These lie below the range of ephemeral ports.
const (
	storedNodesPort      = 19100 // node nN listens at this port plus N
	storedResolverAddr   = "127.0.0.1:19112"
	storedAuthorityAddr  = "127.0.0.1:19113"
	storedAuthority2Addr = "127.0.0.1:19114"
	storedClosedAddr     = "127.0.0.1:19115" // nothing listens here
	storedAgentPort      = 19200             // see fixture.ownAddr
	storedSeedPort       = 19600

	storedNodeCount = 5
	storedKeyCount  = 200
)

func storedNodeAddr(number int) string { return fmt.Sprint("127.0.0.1:", storedNodesPort+number) }

// storedNode returns the entry of node n<number> for a list of nodes.
func storedNode(number int) string { return fmt.Sprintf("n%d=%s", number, storedNodeAddr(number)) }

func serveStoredNodes(t *testing.T) {
	for n := 1; n <= storedNodeCount; n++ {
		name := fmt.Sprint("n", n)
		mux := http.NewServeMux()
		mux.Handle("/", echoWithLogin(name))
		mux.Handle("/rooms/", lounge(name))
		serveNode(t, listenOn(t, storedNodeAddr(n)), mux)
	}
}

// storeServer is a database server that holds shared stores.
type storeServer interface {
	Database() (url string)
	Dump(url string) []byte
	Restore(dump []byte) (url string)
}

// A fixture is the folder with one form of a release's data. It has a state directory, and files with the expected contents.
// It has no configuration, because a check writes that with today's settings.
type fixture struct {
	dir     string
	release string
	server  storeServer // nil unless the form has one
}

// releasesBefore returns the number of releases before the given one, which may not be released yet.
func releasesBefore(number string) int {
	if i := slices.Index(releasetest.All(), number); i >= 0 {
		return i
	}
	return len(releasetest.All())
}

// since reports whether the fixture is from the given release or a later one.
func (f *fixture) since(release string) bool {
	return releasesBefore(f.release) >= releasesBefore(release)
}

// ownAddr returns a fixed address that no other release uses, so that all can be checked at once.
func (f *fixture) ownAddr(firstPort int) string {
	return fmt.Sprint("127.0.0.1:", firstPort+releasesBefore(f.release))
}

// exists reports whether the form was filled. That is skipped if a program is missing.
func (f *fixture) exists() bool {
	_, err := os.Stat(f.dir)
	return err == nil
}

func (f *fixture) write(t *testing.T, name string, contents []byte) {
	t.Helper()
	writePrivate(t, filepath.Join(f.dir, name), contents)
}

func (f *fixture) read(t *testing.T, name string) []byte {
	t.Helper()
	return []byte(readText(t, f.dir, name))
}

func (f *fixture) writeJSON(t *testing.T, name string, value any) {
	t.Helper()
	text, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	f.write(t, name, text)
}

func (f *fixture) readJSON(t *testing.T, name string, value any) {
	t.Helper()
	if err := json.Unmarshal(f.read(t, name), value); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
}

func writePrivate(t *testing.T, file string, contents []byte) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, contents, 0o600); err != nil {
		t.Fatal(err)
	}
}

// eachFile calls visit with the relative name of each regular file below dir.
func eachFile(t *testing.T, dir string, visit func(name string)) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			visit(name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

const (
	// checkedFiles are the files of a state directory whose contents a form checks.
	checkedFiles = `roost.db roost.db-wal fn.db store.copy admin.token choices choices.journal groups groups.keys sources listings peers seat layouts edits tenants tenants.csv bucket.copy
		balancers gossip.keys store.keys certificates/*.pem certificates/*.kept certificates/account-*.json certificates/orders.json services/*.traits`
	// transientFiles are not data: they describe running processes, or come from the test.
	transientFiles = "*.lock *.db-shm roost.yaml services/*.lock services/*.log services/*.err"
	// statePlaceholder stands for the state directory in the paths of configuration files, which the tests write there.
	statePlaceholder = "/STATE"
)

func matchesOneOf(patterns, name string) bool {
	return slices.ContainsFunc(strings.Fields(patterns), func(pattern string) bool {
		matches, _ := path.Match(pattern, name) // the patterns are valid
		return matches
	})
}

// keepState copies the state directory of a balancer that has exited into the fixture.
func (f *fixture) keepState(t *testing.T, state string) {
	t.Helper()
	eachFile(t, state, func(name string) {
		switch {
		case name == "edits":
			f.write(t, filepath.Join("state", name), []byte(strings.ReplaceAll(readText(t, state, name), state, statePlaceholder)))
		case matchesOneOf(checkedFiles, name):
			f.write(t, filepath.Join("state", name), []byte(readText(t, state, name)))
		case !matchesOneOf(transientFiles, name):
			t.Errorf("the state directory has the unknown file %s; check its contents in a stored form, and add it to checkedFiles", name)
		}
	})
}

// expiringTime matches the times from which sessions and the log of orders expire.
var expiringTime = regexp.MustCompile(`"(saved|at)":"[^"]+"`)

// restoreState copies the fixture's state to a directory, as if it had been written just now.
func (f *fixture) restoreState(t *testing.T, state string) {
	t.Helper()
	now := time.Now().Format(time.RFC3339Nano)
	eachFile(t, filepath.Join(f.dir, "state"), func(name string) {
		contents := f.read(t, filepath.Join("state", name))
		if matchesOneOf("choices choices.journal certificates/orders.json", name) {
			contents = expiringTime.ReplaceAll(contents, []byte(`"$1":"`+now+`"`))
		}
		if name == "edits" {
			contents = []byte(strings.ReplaceAll(string(contents), statePlaceholder, state))
		}
		writePrivate(t, filepath.Join(state, name), contents)
	})
}

// storedConfig takes the arguments of memberConfig. Its pools and routes are in member.more.
const storedConfig = `
listeners: { web: { address: "%[1]s" } }
gossip: %[3]s
store: "%[4]s"
admin: { listen: "%[5]s" }
%[6]s`

// newStoredMember returns a balancer without gossip, and with an empty state. NODES in more stands for n1, n2 and n3.
func newStoredMember(t *testing.T, more string) *member {
	m := newMember(t, "lb1", "", freePorts(t, 3))
	m.gossip = ""
	m.config = storedConfig
	m.more = strings.ReplaceAll(more, "NODES", fmt.Sprintf("%q, %q, %q", storedNode(1), storedNode(2), storedNode(3)))
	return m
}

// stopCleanly stops a balancer as its service manager would.
func (b *balancer) stopCleanly(t *testing.T) {
	t.Helper()
	if code := b.term(t); code != 0 {
		t.Fatalf("exit code after SIGTERM = %d, want 0", code)
	}
}

// A storedVisit is a request, with the node that has served it.
type storedVisit struct {
	Path   string `json:"path"`
	Cookie string `json:"cookie,omitempty"`
	Node   string `json:"node"`
}

func (v storedVisit) nodeAt(t *testing.T, client *http.Client, m *member) string {
	t.Helper()
	if v.Cookie == "" {
		return responseVia(t, client, m.url(v.Path)).Header.Get("Node")
	}
	return responseVia(t, client, m.url(v.Path), "Cookie", v.Cookie).Header.Get("Node")
}

// visitPaths requests count paths that begin with prefix.
func visitPaths(t *testing.T, m *member, prefix string, count int) (visits []storedVisit) {
	t.Helper()
	client := newClient(t, false)
	defer client.CloseIdleConnections()
	for k := range count {
		v := storedVisit{Path: fmt.Sprint(prefix, k)}
		v.Node = v.nodeAt(t, client, m)
		visits = append(visits, v)
	}
	return visits
}

// wantSameNodes repeats the visits.
func wantSameNodes(t *testing.T, m *member, visits []storedVisit) {
	t.Helper()
	if len(visits) == 0 {
		t.Fatal("the fixture has no visits")
	}
	client := newClient(t, false)
	defer client.CloseIdleConnections()
	errs := few{t: t}
	defer errs.close()
	for _, v := range visits {
		if got := v.nodeAt(t, client, m); got != v.Node {
			errs.Errorf("GET %s with the cookie %q reached %s, want %s", v.Path, v.Cookie, got, v.Node)
		}
	}
}
