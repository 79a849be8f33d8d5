package serve

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"roost/internal/core"
)

const shortDrain = 200 * time.Millisecond

const poolThatKeeps = `
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: path } ]
pools: { app: { nodes: [ %q ], keeps: %s } }
`

// generation is a request that a node holds until finish is called.
type generation struct {
	*client
	finish func()
}

// startGeneration starts a balancer with a short drain, and sends it a request that does not end.
func startGeneration(t *testing.T, keeps string, conversationDrain time.Duration) (*testBalancer, generation) {
	node, release := echo(t, "n")
	lb := start(t, fmt.Sprintf(poolThatKeeps, node, keeps), testOptions{Options: Options{Drain: shortDrain, ConversationDrain: conversationDrain}})
	c := dial(t, lb.addr("web"))
	c.send("/slow")
	lb.await("the request is in flight", func(s core.Status) bool { return s.Pools[0].InFlight == 1 })
	return lb, generation{c, release}
}

func TestGenerationExtendsTheDrain(t *testing.T) {
	t.Parallel()
	lb, g := startGeneration(t, "conversations", time.Hour)
	ended := lb.beginShutdown()
	lb.log.await(0, "extending the drain")
	g.finish()
	if body, _ := g.receive(); body != "n /slow" {
		t.Errorf("body of the request that extended the drain = %q, want \"n /slow\"", body)
	}
	g.Close()
	if err := <-ended; err != nil {
		t.Errorf("Run() = %v, want a clean shutdown", err)
	}
}

func TestDrainEndsAtItsDeadlineDespiteRequests(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, keeps       string
		conversationDrain time.Duration
	}{
		{"a cache", "cache", time.Hour},
		{"a drain that the operator set", "conversations", 0},
		{"a generation that exceeds the extension", "conversations", 2 * shortDrain},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			lb, _ := startGeneration(t, c.keeps, c.conversationDrain)
			if err := lb.end(); !errors.Is(err, ErrCut) {
				t.Errorf("Run with a request open at the deadline = %v, want %v", err, ErrCut)
			}
		})
	}
}

func TestTunnelDoesNotExtendTheDrain(t *testing.T) {
	t.Parallel()
	lb, g := startGeneration(t, "conversations", time.Hour)
	dial(t, lb.addr("web")).upgrade("/socket")
	ended := lb.beginShutdown()
	lb.log.await(0, "extending the drain")
	g.finish()
	if err := <-ended; !errors.Is(err, ErrCut) {
		t.Errorf("Run with only a tunnel left open = %v, want %v", err, ErrCut)
	}
}
