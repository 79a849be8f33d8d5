package serve

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
	"roost/internal/testkit/waittest"
)

// filesBalancer is a balancer that watches a lookup file, an htpasswd file and a certificate.
type filesBalancer struct {
	*testBalancer
	text, devices, users, cert string
	ca                         *pkitest.Authority
}

// startWithFiles returns once all three watchers have applied a change.
func startWithFiles(t *testing.T) *filesBalancer {
	dir := t.TempDir()
	lb := &filesBalancer{devices: filepath.Join(dir, "devices"), users: filepath.Join(dir, "users"), cert: filepath.Join(dir, "cert"), ca: pkitest.New(t, "ca")}
	lb.text = fmt.Sprintf(`listeners: { web: { address: '127.0.0.1:0', tls: { certificates: [ { cert: %s, key: %[1]s } ] } } }
pools: { fn: { keeps: sessions, nodes: [] } }
routes: [ { pool: fn, key: { from: "header:Device", look_up: %s }, auth: { users: %s } } ]
`, lb.cert, lb.devices, lb.users)
	put(t, lb.devices, []byte("d0,g\n"))
	put(t, lb.users, nil)
	put(t, lb.cert, lb.issue(t, "first.test"))
	lb.testBalancer = start(t, lb.text, testOptions{watches: true})
	put(t, lb.devices, []byte("d1,g\n"))
	lb.await("the lookup file is watched", func(s core.Status) bool { return s.Reload.By == ByFile && lb.groups()["d1"] == "g" })
	put(t, lb.users, []byte("invalid\n"))
	put(t, lb.cert, lb.issue(t, "old.test"))
	lb.await("the other files are watched", func(s core.Status) bool { return len(s.UsersProblems) == 1 && certName(s) == "old.test" })
	return lb
}

func (lb *filesBalancer) issue(t *testing.T, name string) []byte {
	leaf := lb.ca.Issue(t, nil, name)
	return slices.Concat(leaf.PEM, leaf.KeyPEM)
}

func certName(s core.Status) string { return s.Listeners[0].Certificates[0].Names[0] }

func (lb *filesBalancer) groups() map[string]string {
	return lb.config().Routes[0].Keys[0].Lookup.Groups
}

// keepOpen writes text to a file that is opened with flag, and stays open until the test ends.
func keepOpen(t *testing.T, name string, flag int, text string) *os.File {
	t.Helper()
	f, err := os.OpenFile(name, os.O_WRONLY|flag, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	f.WriteString(text)
	return f
}

func TestReloadReadsFilesThatAreOpen(t *testing.T) {
	t.Parallel()
	lb := startWithFiles(t)
	keepOpen(t, lb.users, os.O_TRUNC, "# nobody\n")
	keepOpen(t, lb.cert, os.O_TRUNC, string(lb.issue(t, "new.test")))
	keepOpen(t, lb.devices, os.O_TRUNC, "d2,g\n")
	lb.await("three files wait", func(s core.Status) bool { return len(s.WaitingFiles) == 3 })
	lb.reloaded()
	lb.Reload(t.Context(), ByFile, false)
	s := lb.Status()
	if len(s.UsersProblems) != 0 || certName(s) != "new.test" || lb.groups()["d2"] != "g" {
		t.Errorf("after a reload: problems of users %v, certificate %s, groups %v; want none, new.test and d2", s.UsersProblems, certName(s), lb.groups())
	}
	lb.await("no file waits", func(s core.Status) bool { return len(s.WaitingFiles) == 0 })
}

func TestHalfWrittenFilesDoNotHoldUpTheConfiguration(t *testing.T) {
	t.Parallel()
	lb := startWithFiles(t)
	keepOpen(t, lb.devices, os.O_TRUNC, "d2,")
	keepOpen(t, lb.users, os.O_TRUNC, "")
	lb.write(lb.text + "log: { format: json }\n")
	lb.Reload(t.Context(), ByFile, false)
	if s := lb.Status(); !strings.Contains(lb.Config().YAML, "format: json") || lb.groups()["d1"] != "g" || len(s.UsersProblems) != 1 {
		t.Errorf("reload %+v, groups %v, problems of users %v; want the edit, with the previous groups and users", s.Reload, lb.groups(), s.UsersProblems)
	}
}

func TestHalfWrittenConfigurationDoesNotHoldUpALookupFile(t *testing.T) {
	t.Parallel()
	lb := startWithFiles(t)
	keepOpen(t, lb.file, os.O_TRUNC, "pools:")
	put(t, lb.devices, []byte("d2,g\n"))
	lb.Reload(t.Context(), ByFile, false)
	if lb.groups()["d2"] != "g" {
		t.Errorf("groups = %v, want d2", lb.groups())
	}
}

func TestAppendedLinesApplyWhileTheFileIsOpen(t *testing.T) {
	t.Parallel()
	lb := startWithFiles(t)
	f := keepOpen(t, lb.devices, os.O_APPEND, "d2,g\nd3,gr")
	lb.Reload(t.Context(), ByFile, false)
	if got := lb.groups(); got["d2"] != "g" || got["d3"] != "" {
		t.Fatalf("groups = %v, want d2, but not the incomplete d3", got)
	}
	f.Close()
	waittest.For(t, "the last line applies after the close", func() bool { return lb.groups()["d3"] == "gr" })
	keepOpen(t, lb.users, os.O_APPEND, "another\nincomplete")
	lb.await("the complete line of users is read", func(s core.Status) bool { return strings.Contains(s.UsersProblems[0].Reason, "2 lines") })
}

func TestNewlyNamedFileIsUsedOnlyWhenComplete(t *testing.T) {
	t.Parallel()
	lb := startWithFiles(t)
	f := keepOpen(t, lb.devices+".new", os.O_CREATE, "d2,g\n")
	lb.write(strings.Replace(lb.text, lb.devices, f.Name(), 1))
	lb.Reload(t.Context(), ByFile, false)
	if lb.groups()["d1"] != "g" {
		t.Errorf("groups = %v, want the previous ones", lb.groups())
	}
	f.Close()
	waittest.For(t, "the edit applies after the close", func() bool { return lb.groups()["d2"] == "g" })
}
