package e2e

import (
	"context"
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"roost/internal/cluster/gossip"
	"roost/internal/core"
)

// joinAsAgent joins the cluster from the test process, in the role of an agent.
func joinAsAgent(t *testing.T, to *member) *gossip.Cluster {
	t.Helper()
	text, _ := os.ReadFile(to.key)
	key, _ := base64.StdEncoding.DecodeString(string(text)) // gossip.New rejects an invalid key
	c, err := gossip.New(gossip.Options{Self: core.Member{ID: "stranger", Roles: core.Agent, Incarnation: core.Incarnation{1}}, Cluster: "roost",
		Bind: "127.0.0.1:0", Keys: [][]byte{key}, Seeds: func(context.Context) []string { return []string{to.gossip} }})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { c.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return c
}

// announcingConfig has no pool. member.more adds rules to the announced list.
const announcingConfig = `
listeners:
  web: { address: "%[1]s", debug_header: true }
gossip: %[3]s
store: "%[4]s"
admin: { listen: "%[5]s" }
announced:
  - { domains: [ "*.example.com", 127.0.0.1 ], listener: web }
%[6]s`

func newAnnouncedTo(t testing.TB, rules string) *member {
	t.Helper()
	m := newMember(t, "lb1", "", freePorts(t, 3))
	m.key = gossipKey(t)
	m.config = announcingConfig
	m.more = rules
	boot(t, m)
	return m
}

// announcing is an agent with its directory of service files.
type announcing struct {
	*child
	dir string
}

// startAgent starts an agent without state, so that its programs exit with it even if it is killed.
func startAgent(t testing.TB, run func(string, ...string) *exec.Cmd, name, address string, to *member, args ...string) *announcing {
	t.Helper()
	dir := t.TempDir()
	return &announcing{start(t, run(roostBinary(t), append([]string{"agent", "--services", dir, "--member", name, "--gossip", address,
		"--join", to.gossip, "--gossip-key", to.key, "--drain", "1s", "--state", "off"}, args...)...)), dir}
}

func startLocalAgent(t testing.TB, name string, to *member, args ...string) *announcing {
	t.Helper()
	return startAgent(t, exec.Command, name, "127.0.0.1:0", to, args...)
}

// put writes the file of one service. Empty settings remove the file.
func (a *announcing) put(t testing.TB, name, settings string, args ...any) {
	t.Helper()
	file := filepath.Join(a.dir, name+".yaml")
	err := os.WriteFile(file, fmt.Appendf(nil, name+": { "+settings+" }\n", args...), 0o600)
	if settings == "" {
		err = os.Remove(file)
	}
	if err != nil {
		t.Fatal(err)
	}
}
