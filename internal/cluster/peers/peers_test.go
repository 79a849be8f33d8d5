package peers

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"roost/internal/cluster/gossip"
	"roost/internal/cluster/messages"
	"roost/internal/core"
	"roost/internal/plan/catchup"
	"roost/internal/plan/control"
	"roost/internal/plan/tables/tablecache"
	"roost/internal/store"
	"roost/internal/testkit/waittest"
)

// lines is a log buffer that is safe for concurrent use.
type lines struct {
	mu   sync.Mutex // guards text
	text bytes.Buffer
}

func (l *lines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// network is a cluster on loopback. Its members stop when the test ends.
type network struct {
	t    *testing.T
	ctx  context.Context
	runs sync.WaitGroup
	log  lines
}

func newNetwork(t *testing.T) *network {
	n := &network{t: t}
	ctx, cancel := context.WithCancel(context.Background())
	n.ctx = ctx
	t.Cleanup(func() {
		cancel()
		n.runs.Wait()
		if t.Failed() {
			t.Logf("log of the balancers:\n%s", &n.log)
		}
	})
	return n
}

// peer starts only the control loop and the Peers of a balancer.
func (n *network) peer(id byte, change func(*Options)) *Peers {
	n.t.Helper()
	self := core.Member{ID: core.MemberID(rune(id)), Incarnation: core.Incarnation{id}, Roles: core.Balancer}
	o := Options{Config: &core.Config{Gossip: core.Gossip{Listen: "127.0.0.1:0", Keys: []core.Secret{make([]byte, 32)}}}, Self: self,
		Tables: &tablecache.Cache{}, Log: slog.New(slog.NewTextHandler(&n.log, nil)),
		Edits: func() *core.Edits { return &core.Edits{} }}
	if change != nil {
		change(&o)
	}
	p := New(o)
	var snapshot atomic.Pointer[core.Snapshot]
	loop := control.New(control.Options{Snapshot: &snapshot, Origin: control.Origin{Self: self}, PublishTopic: p.PublishTopic, SetMissing: p.SetMissing, Keep: o.Tables.Put})
	if err := p.Open(n.ctx, loop); err != nil {
		n.t.Fatal(err)
	}
	n.runs.Go(func() { loop.Run(n.ctx) })
	n.runs.Go(func() { p.Run(n.ctx) })
	return p
}

// member starts a bare gossip member, which stands in for an agent or another version.
func (n *network) member(id byte, o gossip.Options) *gossip.Cluster {
	n.t.Helper()
	o.Self.ID = core.MemberID(rune(id))
	o.Self.Incarnation = core.Incarnation{id}
	o.Bind = "127.0.0.1:0"
	o.Keys = [][]byte{make([]byte, 32)}
	c, err := gossip.New(o)
	if err != nil {
		n.t.Fatal(err)
	}
	n.runs.Go(func() { c.Run(n.ctx) })
	return c
}

func (n *network) join(p *Peers, other *gossip.Cluster) {
	n.t.Helper()
	waittest.For(n.t, "the members have joined", func() bool {
		joined, err := p.Join(n.ctx, []string{other.Self().Addr})
		return joined == 1 && err == nil
	})
}

// awaitMembers waits until p lists count members, including itself.
func (n *network) awaitMembers(p *Peers, count int) {
	n.t.Helper()
	if err := p.control.Handle(n.ctx, control.Configured{Config: &core.Config{}}); err != nil { // there is no status before the first configuration
		n.t.Fatal(err)
	}
	waittest.For(n.t, "the status lists all members", func() bool { return len(p.control.Status().Members.Members) == count })
}

func TestReplacedProcessDoesNotOverwriteSuccessorsFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		replaced := make(chan struct{})
		p := New(Options{Config: &core.Config{}, Replaced: replaced})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- p.SaveFiles(ctx) }()
		close(replaced)
		synctest.Wait()
		if len(ended) != 1 {
			t.Error("SaveFiles is still running after the process was replaced")
		}
		cancel()
		<-ended
	})
}

// When a whole cluster shuts down, the peers may leave first. The lists saved before that must remain.
func TestShutdownKeepsSavedPeerLists(t *testing.T) {
	n := newNetwork(t)
	dir := t.TempDir()
	p := n.peer('a', func(o *Options) { o.Config.State = dir })
	ended, end := context.WithCancel(n.ctx)
	end()
	for range 10_000 { // a reply from the control loop races with the canceled context
		p.SaveFiles(ended)
	}
	if _, err := os.Stat(filepath.Join(dir, listingsName)); err == nil {
		t.Error("SaveFiles wrote the peers' lists during shutdown")
	}
}

func TestGossipStartFailureIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &lines{}
		p := New(Options{Config: &core.Config{}, Log: slog.New(slog.NewTextHandler(log, nil))}) // fails, because the member has no name
		ctx, cancel := context.WithTimeout(t.Context(), bindTimeout/2)
		defer cancel()
		if p.Run(ctx); log.String() != "" {
			t.Errorf("log within bindTimeout = %q, want it empty, since a previous process may hold the port", log)
		}
		ctx, cancel = context.WithTimeout(t.Context(), 3*bindTimeout)
		defer cancel()
		if p.Run(ctx); strings.Count(log.String(), "cannot start gossip") != 1 {
			t.Errorf("log = %q, want %q once", log, "cannot start gossip")
		}
	})
}

func TestAgentsGetNoBalancerOnlyRequests(t *testing.T) {
	n := newNetwork(t)
	lb := n.peer('a', nil)
	agent := n.member('b', gossip.Options{Self: core.Member{Roles: core.Agent}})
	n.join(lb, agent)
	n.awaitMembers(lb, 2)
	if ring, err := lb.Keyring(n.ctx); err != nil || ring.Members != 1 || len(ring.Missed) > 0 {
		t.Errorf("Keyring = %+v, %v; want 1 member and none missed", ring, err)
	}
}

func TestUnusableEditsAreLoggedOnce(t *testing.T) {
	t.Parallel()
	n := newNetwork(t)
	called := make(chan struct{})
	other := n.member('b', gossip.Options{Self: core.Member{Roles: core.Balancer}, Answer: func(context.Context, core.MemberID, []byte) ([]byte, error) {
		select {
		case called <- struct{}{}:
		case <-n.ctx.Done():
		}
		return []byte("of a later version"), nil
	}})
	topic, body := messages.Encode(control.State{Edits: core.Digest{1}})
	if err := other.PublishTopic(topic, body); err != nil {
		t.Fatal(err)
	}
	p := n.peer('a', func(o *Options) {
		o.Merge = func(*core.Edits) error { return errors.New("it was merged") }
	})
	p.control.Edit(n.ctx, &core.Edits{})
	n.join(p, other)
	for range 4 { // the fourth request is sent after the third response is handled
		<-called
	}
	if n := strings.Count(n.log.String(), "or newer version"); n != 1 {
		t.Errorf("the decoding error was logged %d times, want 1", n)
	}
}

func TestUnresponsivePeerDoesNotBlockOtherFetches(t *testing.T) {
	n := newNetwork(t)
	answers := func(called chan struct{}) gossip.Options {
		return gossip.Options{Self: core.Member{Roles: core.Balancer}, Answer: func(ctx context.Context, _ core.MemberID, _ []byte) ([]byte, error) {
			close(called)
			<-ctx.Done()
			return nil, ctx.Err()
		}}
	}
	first, second := make(chan struct{}), make(chan struct{})
	p := n.peer('a', nil)
	n.join(p, n.member('b', answers(first)))
	n.join(p, n.member('c', answers(second)))
	n.awaitMembers(p, 3)
	p.SetMissing(catchup.Tables, []catchup.Want{{From: []core.MemberID{"b", "c"}}})
	<-first // this request hangs for seconds
	<-second
	if lags := p.Lags(); len(lags) > 0 && lags[0].Error != "" {
		t.Errorf("Lags() = %+v, want c to be called before the call to b has failed", lags)
	}
}

func TestPeerAddressesComeFromJoinAndStoreSettings(t *testing.T) {
	for _, c := range []struct{ join, store, want string }{
		{"", "/var/lib/roost/roost.db", ""},
		{"127.0.0.1:7946 lb2:7946", "memory", "127.0.0.1:7946 lb2:7946"},
		{"", "postgres://roost:x@db/roost", "db"},
		{"lb2:7946", "postgres://roost:x@localhost:5432/roost", "lb2:7946 localhost:5432"},
		{"", "etcd://10.0.0.1:2379,10.0.0.2:2379/roost", "10.0.0.1:2379 10.0.0.2:2379"},
		{"", "postgres:///roost?host=/run/postgresql", ""},
	} {
		if got := strings.Join(others(&core.Config{Gossip: core.Gossip{Join: strings.Fields(c.join)}, Store: c.store}), " "); got != c.want {
			t.Errorf("others with join %q and store %q = %q, want %q", c.join, c.store, got, c.want)
		}
	}
}

func TestDuplicateNameIsFoundThroughTheStore(t *testing.T) {
	s := store.NewMemory()
	if _, err := s.RegisterMember(t.Context(), core.Member{ID: "a", Addr: "10.0.0.5:7946"}); err != nil {
		t.Fatal(err)
	}
	p := New(Options{Config: &core.Config{}, Store: s})
	p.cluster = newNetwork(t).member('a', gossip.Options{})
	for _, want := range []string{"10.0.0.5:7946", ""} { // the first call replaces the registration
		if got := strings.Join(p.seeds(t.Context()), " "); got != want {
			t.Errorf("seeds() = %q, want %q", got, want)
		}
	}
}

func TestPeerFilesSurviveRestart(t *testing.T) {
	n := newNetwork(t)
	dir := t.TempDir()
	keeps := func(o *Options) { o.Config.State = dir }
	p := n.peer('a', keeps)
	other := n.member('b', gossip.Options{Self: core.Member{Roles: core.Balancer}})
	topic, body := messages.Encode(control.Lists{})
	if err := other.PublishTopic(topic, body); err != nil {
		t.Fatal(err)
	}
	n.join(p, other)
	var want []control.SavedPeer
	waittest.For(t, "the peer's lists and address are known", func() bool {
		want, _ = p.control.SavedPeers(n.ctx)
		return len(want) == 1 && len(p.Cluster().Known()) == 1
	})
	p.Save(n.ctx)
	next := New(p.o)
	if got := next.savedAddresses(); !reflect.DeepEqual(got, p.Cluster().Known()) {
		t.Errorf("savedAddresses() = %q, want %q", got, p.Cluster().Known())
	}
	if got := next.SavedPeers(); !reflect.DeepEqual(got, want) {
		t.Errorf("SavedPeers() = %+v, want %+v", got, want)
	}

	// A damaged file is ignored, because the peers send their lists again.
	if err := os.WriteFile(filepath.Join(dir, listingsName), []byte("[{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := next.SavedPeers(); got != nil || !strings.Contains(n.log.String(), "failed to read peers' saved node lists") {
		t.Errorf("SavedPeers() with a damaged file = %+v, want nil and a logged failure", got)
	}
}
