package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/testkit/waittest"
)

const rememberConfig = `
listeners:
  web: { address: "%s" }
routes: [ { key: path } ]
pools:
  default:
    health: { probe: none }
    keeps: conversations
    nodes: [ %s ]
gossip: %s
store: "%s"
admin: { listen: "%s" }
%s`

const conversationCount = 100

// conversations sends turns in rounds. The nodes respond only when all turns of a round have arrived, so they are busy when a
// new conversation is placed.
type conversations struct {
	client *http.Client
	prefix string // of the keys

	mu      sync.Mutex
	waiting int
	release chan struct{}

	last         [conversationCount]string // the node of each conversation's last turn
	rounds       int
	turns, moved int // not counting first turns
}

func (c *conversations) node(name string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		c.mu.Lock()
		if c.waiting == 0 {
			c.release = make(chan struct{})
		}
		release := c.release
		if c.waiting = (c.waiting + 1) % conversationCount; c.waiting == 0 {
			close(release)
		}
		c.mu.Unlock()
		select {
		case <-release:
			io.WriteString(w, name)
		case <-r.Context().Done():
		}
	})
}

func (c *conversations) key(i int) string { return fmt.Sprintf("/%s%d", c.prefix, i) }

// round sends one turn of each conversation, each through the next balancer.
func (c *conversations) round(t testing.TB, ms ...*member) {
	t.Helper()
	var all sync.WaitGroup
	var now [conversationCount]string
	body := []byte(strings.Repeat("a turn ", 500*(c.rounds+1)))
	for i := range now {
		all.Go(func() {
			resp, node, err := do(c.client, "POST", "http://"+ms[(i+c.rounds)%len(ms)].web+c.key(i), body)
			if err != nil || resp.StatusCode != 200 {
				t.Errorf("POST %s: body %q, error %v; want status 200", c.key(i), node, err)
			}
			now[i] = node
		})
	}
	all.Wait()
	c.client.CloseIdleConnections()
	for i, last := range c.last {
		if last != "" {
			if c.turns++; now[i] != last {
				c.moved++
			}
		}
	}
	c.last = now
	c.rounds++
}

func (c *conversations) checkStayed(t testing.TB) {
	t.Helper()
	t.Logf("%d of %d turns reached the node of the turn before", c.turns-c.moved, c.turns)
	if c.moved*100 > c.turns {
		t.Errorf("%d of %d turns went to another node than the previous turn, want at most 1 %%", c.moved, c.turns)
	}
}

// awaitShared waits until all members send each conversation to the node of its last turn.
func (c *conversations) awaitShared(t testing.TB, ms ...*member) {
	t.Helper()
	for _, m := range ms {
		for i, node := range c.last {
			waittest.Until(t, func() string {
				if k := m.whereIs(t, c.key(i)); k.Remembered.State != "remembered" || string(k.Homes[0]) != node {
					return fmt.Sprintf("%s: key %s: %s; want it remembered on %s", m.name, c.key(i), k.Remembered.Text, node)
				}
				return ""
			})
		}
	}
}

func (m *member) whereIs(t testing.TB, key string) (k api.Key) {
	t.Helper()
	if err := json.Unmarshal([]byte(m.keyAt(t, key)), &k); err != nil || k.Remembered == nil {
		t.Fatalf("%s: keys/where for %s = %+v, error %v; want Remembered to be set", m.name, key, k, err)
	}
	return k
}

// awaitNewKeys waits until the members report the given state for an unknown key.
func awaitNewKeys(t testing.TB, state string, ms ...*member) {
	t.Helper()
	for _, m := range ms {
		waittest.Until(t, func() string {
			if r := m.whereIs(t, "/unknown").Remembered; r.State != state {
				return fmt.Sprintf("%s: an unknown key has the state %q, want %q: %s", m.name, r.State, state, r.Text)
			}
			return ""
		})
	}
}
