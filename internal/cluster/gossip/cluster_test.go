package gossip_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/cluster/gossip"
	"roost/internal/cluster/gossip/gossiptest"
	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

var key = []byte("0123456789abcdef")

// lan is a typical local network, with a round trip of 1 ms and 1 % packet loss.
var lan = gossiptest.Link{Delay: 500 * time.Microsecond, Loss: 0.01}

// member is a gossip.Cluster that records its callbacks.
type member struct {
	*gossip.Cluster
	ip   string
	stop context.CancelFunc
	done chan struct{}

	mu         sync.Mutex
	members    []core.Member
	calls      int               // calls of Members
	bodies     map[string]string // topic bodies, keyed by "member topic"
	at         map[string]time.Time
	topicCalls int
}

// start runs a member at ip until the test ends. If n is nil, the member uses loopback.
func start(t testing.TB, n *gossiptest.Network, id, ip string, change func(*gossip.Options)) *member {
	t.Helper()
	m := &member{ip: ip, bodies: map[string]string{}, at: map[string]time.Time{}, done: make(chan struct{})}
	o := gossip.Options{
		Self:    core.Member{ID: core.MemberID(id), Roles: core.Balancer, Version: "1.2.3"},
		Cluster: "test", Bind: "127.0.0.1:0", Keys: [][]byte{key},
		Members: func(all []core.Member) {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.members = all
			m.calls++
		},
		OnTopic: func(from core.Member, topic string, body []byte) {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.topicCalls++
			name := string(from.ID) + " " + topic
			m.at[name] = time.Now()
			m.bodies[name] = string(body)
			if body == nil {
				delete(m.bodies, name)
			}
		},
	}
	rand.Read(o.Self.Incarnation[:])
	if n != nil {
		o.Bind, o.Network = ip+":7946", n.Host(ip)
	}
	if change != nil {
		change(&o)
	}
	var err error
	m.Cluster, err = gossip.New(o)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	m.stop = func() { stop(); <-m.done }
	go func() {
		defer close(m.done)
		if err := m.Run(ctx); err != nil {
			t.Error(err)
		}
	}()
	t.Cleanup(m.stop)
	return m
}

func (m *member) names() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	var ids []string
	for _, x := range m.members {
		ids = append(ids, string(x.ID))
	}
	return strings.Join(ids, " ")
}

func (m *member) receivedTopics() map[string]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.bodies)
}

// seeds returns an option that sets a member's seed addresses.
func seeds(addresses ...string) func(*gossip.Options) {
	return func(o *gossip.Options) {
		o.Seeds = func(context.Context) []string { return addresses }
	}
}

// group starts count members named m01, m02, ... at 10.0.0.1, 10.0.0.2, ...
func group(t *testing.T, n *gossiptest.Network, count int) (all []*member) {
	for i := range count {
		all = append(all, start(t, n, fmt.Sprintf("m%02d", i+1), fmt.Sprintf("10.0.0.%d", i+1), seeds("10.0.0.1:7946")))
	}
	return all
}

// timeUntil returns how long it takes on the fake clock until ok is true. It fails the test after
// limit, which is part of the behavior under test.
func timeUntil(t *testing.T, limit time.Duration, goal string, ok func() bool) time.Duration {
	t.Helper()
	began := time.Now()
	waittest.Within(t, limit, func() string {
		if ok() {
			return ""
		}
		return "not reached: " + goal
	})
	return time.Since(began)
}

func agree(all []*member, names string) func() bool {
	return func() bool { return !slices.ContainsFunc(all, func(m *member) bool { return m.names() != names }) }
}

// bubble runs f with a fake clock, and waits for the goroutines that f started.
func bubble(t *testing.T, f func(t *testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(30 * time.Second) }) // memberlist's goroutines exit after their timeouts
		f(t)
	})
}

func TestAllMembersSeeEachOtherAndAllTopics(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(1, lan)
		all := group(t, n, 5)
		large := strings.Repeat("0123456789", 50_000)
		for _, m := range all {
			m.PublishTopic("small", []byte("small of "+m.Self().ID))
			m.PublishTopic("large", []byte(large+string(m.Self().ID)))
		}
		took := timeUntil(t, 5*time.Second, "five members", agree(all, "m01 m02 m03 m04 m05"))
		t.Logf("members agree after %v", took)
		took = timeUntil(t, 15*time.Second, "all members have all topics", func() bool {
			for _, m := range all {
				topics := m.receivedTopics()
				for _, o := range all {
					id := string(o.Self().ID)
					if o != m && (topics[id+" small"] != "small of "+id || topics[id+" large"] != large+id) {
						return false
					}
				}
			}
			return true
		})
		t.Logf("topics agree after %v", took)
	})
}

func netipOf(m *member) netip.AddrPort { return netip.MustParseAddrPort(m.Self().Addr) }

// record returns a logger and a function that returns its output so far.
func record() (*slog.Logger, func() string) {
	var mu sync.Mutex
	var text strings.Builder
	write := writer(func(b []byte) (int, error) {
		mu.Lock()
		defer mu.Unlock()
		return text.Write(b)
	})
	return slog.New(slog.NewTextHandler(write, nil)), func() string {
		mu.Lock()
		defer mu.Unlock()
		return text.String()
	}
}

type writer func([]byte) (int, error)

func (w writer) Write(b []byte) (int, error) { return w(b) }
