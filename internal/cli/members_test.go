package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/config"
	"roost/internal/core"
)

// cluster returns the status of a healthy cluster of three balancers.
func cluster() core.MembersStatus {
	member := func(id core.MemberID, address string) core.MemberStatus {
		return core.MemberStatus{ID: id, Address: address, Roles: "balancer", Version: "v1.2.3", Heard: true, Since: hours(30), Voter: true, Epoch: "1.4.27-abcdef01", Config: "5dd92f782954"}
	}
	s := core.MembersStatus{Self: "lb1", Decides: "gossip", Leader: "lb2", Majority: true, Epoch: "1.4.27-abcdef01",
		Members: []core.MemberStatus{member("lb1", "10.0.0.1:7946"), member("lb2", "10.0.0.2:7946"), member("lb3", "10.0.0.3:7946")}}
	s.Summary = s.Sentence()
	return s
}

// split returns a cluster in which lb2 is out of sync and lb3 is unreachable.
func split() core.MembersStatus {
	s := cluster()
	s.Members[1].Epoch = "1.4.26-abcdef01"
	s.Members[1].Config = "6ee92f782954"
	s.Members[2].Heard, s.Members[2].Since = false, hours(2)
	s.Summary = s.Sentence()
	return s
}

func TestClusterCommandsMatchGoldenFiles(t *testing.T) {
	t.Parallel()
	ring := api.Keyring{Members: 3, Keys: []api.GossipKey{{Fingerprint: "0f3a5c7e9b1d", Members: 3, Using: 3}, {Fingerprint: "1b2c3d4e5f60", Members: 2}}}
	missed := ring
	missed.Missed = []core.MemberID{"lb3"}
	missed.Unreachable = []core.MemberID{"lb4"}
	missed.Warnings = []string{"lb4 is unreachable and did not get the key."}
	status := healthy()
	status.Members = cluster()
	well := recorded{"GET /status": status, "GET /members": cluster(), "POST /members": api.Joined{Members: 2, Missed: "join 10.0.0.9:7946: connection refused"},
		"DELETE /members/lb3": cluster(), "POST /leave": cluster(), "GET /keyring": ring, "PATCH /keyring": missed,
		"POST /store/mend": api.Mended{Merges: true, Revision: 9, Changes: []string{"pool fn: pins", "pool fn: weight of node a"}}}.serve(t)
	none := api.Problem{Title: "Not Implemented", Status: 501, Code: api.CodeNotOffered, Detail: "this balancer does not support the operation"}
	ill := recorded{"GET /members": split(), "POST /members": none, "GET /keyring": none,
		"POST /store/mend":    api.Mended{Merges: true, Revision: 9, Clock: time.Date(2026, 11, 20, 12, 0, 3, 0, time.UTC)},
		"DELETE /members/lb2": api.Problem{Title: "Conflict", Status: 409, Code: core.CodeMemberReachable, Detail: "lb2 is still reachable: stop it first"}}.serve(t)
	single := recorded{"GET /members": core.MembersStatus{Summary: "this balancer is not in a cluster", Members: []core.MemberStatus{}}, "POST /leave": core.MembersStatus{}, "POST /store/mend": api.Mended{}}.serve(t)
	file := filepath.Join(t.TempDir(), "new.key")
	made := call(t.Context(), "keygen")
	if err := os.WriteFile(file, []byte(made.out), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ name, socket, args string }{
		{"status-cluster", well, "status"}, {"members", well, "members"}, {"members-split", ill, "members ls"}, {"members-alone", single, "members"},
		{"join", well, "join 10.0.0.2 10.0.0.9"}, {"members-join", ill, "members join lb2"}, {"join-address", well, "join unix:/run/a"},
		{"forget", well, "members forget lb3"}, {"forget-heard", ill, "members forget lb2"},
		{"leave", well, "leave"}, {"leave-alone", single, "leave"},
		{"keyring", well, "keyring"}, {"keyring-alone", ill, "keyring ls"}, {"keyring-add", well, "keyring add FILE"},
		{"mend", well, "store mend"}, {"mend-nothing", ill, "store mend"}, {"mend-alone", single, "store mend"},
		{"keyring-use", well, "keyring use 1b2c3d4e5f60"}, {"keyring-remove", well, "keyring remove 0f3a5c7e9b1d"},
	} {
		got := call(t.Context(), withSocket(c.socket, strings.Fields(strings.ReplaceAll(c.args, "FILE", file))...)...)
		golden(t, c.name+".txt", "$ roost "+c.args+"\n"+got.String())
		for line := range strings.Lines(got.out) {
			if len([]rune(line)) > usualWidth+1 {
				t.Errorf("%s: an output line is wider than %d columns: %q", c.name, usualWidth, line)
			}
		}
	}
	for name, args := range map[string]string{"members": "members", "join": "join a", "keyring": "keyring", "leave": "leave", "forget": "members forget lb3",
		"mend": "store mend"} {
		got := call(t.Context(), withSocket(well, append(strings.Fields(args), "-o", "json")...)...)
		golden(t, name+".json", times.ReplaceAllString(got.out, `"TIME"`))
	}
}

func TestKeygenPrintsParsableKeyWithoutBalancer(t *testing.T) {
	t.Parallel()
	one := call(t.Context(), "keygen")
	two := call(t.Context(), "keygen")
	keys, err := config.GossipKeys([]byte(one.out + two.out))
	if one.code != exitOK || one.err != "" || err != nil || len(keys) != 2 || bytes.Equal(keys[0], keys[1]) {
		t.Errorf("roost keygen: want exit 0 and a different valid key each time; parsing error %v, first run %v", err, one)
	}
}

func TestKeyringAddSendsKeyOnce(t *testing.T) {
	t.Parallel()
	key := call(t.Context(), "keygen").out
	dir := t.TempDir()
	for text, want := range map[string]string{"": "has no key", "hush\n": "a key of 3 bytes in line 1", key + key: "has 2 keys"} {
		file := filepath.Join(dir, "key")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		got := call(t.Context(), "keyring", "add", file, "--socket", filepath.Join(dir, "none"))
		if got.code != exitUsage || !strings.Contains(got.err, want) || strings.Contains(got.err, "hush") || strings.Contains(got.err, strings.TrimSpace(key)) {
			t.Errorf("roost keyring add of a file with %q: want a usage error with %q that omits the contents, got %s", text, want, got)
		}
	}
}
