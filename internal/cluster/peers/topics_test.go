package peers_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"roost/internal/cluster/gossip"
	"roost/internal/cluster/peers"
	"roost/internal/cluster/peers/peerstest"
	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// weather is a feature that records the calls of its topic.
type weather struct {
	peers.Sender
	mu    sync.Mutex // guards calls
	calls []string
}

type forecastRequest struct{ Days int }

func (w *weather) register(p *peers.Peers) {
	w.Sender = p.Register(peers.Topic{Name: "weather",
		Published: func(from core.Member, body []byte) { w.record("%s published %s", from.ID, body) },
		Datagram:  func(from core.Incarnation, body []byte) { w.record("%c broadcast %s", from[0], body) },
		Members: func(balancers []core.Member, changed bool) {
			w.record("%d balancers, changed: %v", len(balancers), changed)
		},
		Run: func(context.Context) { w.record("running") },
		Answer: peers.Answerer(func(_ context.Context, r forecastRequest) ([]byte, error) {
			if r.Days > 7 {
				return nil, errors.New("too far ahead")
			}
			return fmt.Appendf(nil, "%d days of rain", r.Days), nil
		})})
}

func (w *weather) record(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.calls = append(w.calls, fmt.Sprintf(format, args...))
}

func (w *weather) has(call string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Contains(w.calls, call)
}

func TestRegisteredTopicCarriesAllKindsOfMessages(t *testing.T) {
	t.Parallel()
	var a, b weather
	lb := peerstest.Balancer(t, 'a', func(p *peers.Peers) {
		a.register(p)
		a.Publish([]byte("sun")) // buffered until the port is bound
	})
	peerstest.Join(t, lb, peerstest.Balancer(t, 'b', b.register).Cluster())
	for _, call := range []string{"running", "1 balancers, changed: true", "a published sun"} {
		waittest.For(t, "b has recorded the callback: "+call, func() bool { return b.has(call) })
	}
	waittest.For(t, "a datagram arrives", func() bool {
		if err := a.Broadcast([]byte("wind")); err != nil {
			t.Fatal(err)
		}
		return b.has("a broadcast wind")
	})

	waittest.For(t, "a knows b", func() bool { return a.has("1 balancers, changed: true") })
	if got, err := a.Call(t.Context(), "b", forecastRequest{Days: 3}); err != nil || string(got) != "3 days of rain" {
		t.Errorf("Call = %q, %v; want %q", got, err, "3 days of rain")
	}
	for want, request := range map[string]any{"too far ahead": forecastRequest{Days: 8}, "cannot unmarshal": "tomorrow"} {
		if _, err := a.Call(t.Context(), "b", request); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("Call(%v) = %v, want an error containing %q", request, err, want)
		}
	}

	peerstest.Join(t, lb, peerstest.Member(t, 'c', gossip.Options{Self: core.Member{Roles: core.Agent}}))
	waittest.For(t, "an agent joins without changing the balancers", func() bool { return a.has("1 balancers, changed: false") })
}

func TestCallOfAnUnknownTopicIsRefused(t *testing.T) {
	t.Parallel()
	var w weather
	lb := peerstest.Balancer(t, 'a', w.register)
	peerstest.Join(t, lb, peerstest.Balancer(t, 'b', func(*peers.Peers) {}).Cluster())
	waittest.For(t, "a knows b", func() bool { return len(lb.Balancers()) == 1 })
	if _, err := w.Call(t.Context(), "b", forecastRequest{}); !strings.Contains(fmt.Sprint(err), "not supported by this version") {
		t.Errorf("Call of an unknown topic = %v, want an error that this version does not support it", err)
	}
}

func TestSenderWorksWithoutGossip(t *testing.T) {
	var w weather
	w.register(peers.New(peers.Options{Config: &core.Config{}}))
	w.Publish([]byte("sun"))
	if err := w.Broadcast([]byte("wind")); err != nil {
		t.Errorf("Broadcast without gossip = %v, want nil", err)
	}
	if _, err := w.Call(t.Context(), "b", forecastRequest{}); err == nil {
		t.Error("Call without gossip succeeded, want an error")
	}
}

func TestRegisterRefusesInvalidAndUsedNames(t *testing.T) {
	p := peers.New(peers.Options{Config: &core.Config{}})
	new(weather).register(p)
	for _, name := range []string{"", "Rain", "weather", "state", "loads", "edits"} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("Register(%q) did not panic", name)
				}
			}()
			p.Register(peers.Topic{Name: name})
		}()
	}
}
