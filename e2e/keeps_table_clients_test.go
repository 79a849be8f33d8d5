package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// keepsVisitor is the client of one key in keepsTable. It records the nodes that serve it.
type keepsVisitor struct {
	pool *keepsPool
	key  string // sent in X-Key; pools of sessions use the cookie instead
	node string // before the event
	busy bool   // the event's load has this key

	mu      sync.Mutex // guards the fields below
	cookie  string
	served  []string
	errs    []error
	members [2]string // in a room: the node of each member's WebSocket, or "" while it reconnects
}

func (p *keepsPool) newVisitor(key string) *keepsVisitor { return &keepsVisitor{pool: p, key: key} }

// settle makes the node of the last response the key's node before the event.
func (v *keepsVisitor) settle() {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.served) > 0 {
		v.node = v.served[len(v.served)-1]
	}
	v.served = nil
}

func (v *keepsVisitor) path() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Compact(slices.Clone(v.served))
}

func (v *keepsVisitor) failures() []error {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.errs)
}

func (v *keepsVisitor) record(node string, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if err != nil {
		v.errs = append(v.errs, err)
		return
	}
	v.served = append(v.served, node)
}

func (v *keepsVisitor) visit(m *member, page string) { v.record(v.get(m, page)) }

// logIn logs in through the ith balancer, which makes the application replace its cookie. The redirect follows at once, through the
// next balancer.
func (v *keepsVisitor) logIn(balancers []*member, i int) {
	v.visit(balancers[i%len(balancers)], "login")
	v.visit(balancers[(i+1)%len(balancers)], "page")
}

// begin sends the first two requests of a new key, through the ith balancer and the next. Balancers ask each other about sessions
// but not about conversations, whose turns are seconds apart. So the second turn waits until its balancer has been told of the first.
func (v *keepsVisitor) begin(balancers []*member, i int) {
	next := balancers[(i+1)%len(balancers)]
	v.visit(balancers[i%len(balancers)], "login")
	if v.pool.keeps == "conversations" {
		v.awaitRemembered(next)
	}
	v.visit(next, "page")
}

func (v *keepsVisitor) awaitRemembered(m *member) {
	waittest.For(v.pool.site.t, fmt.Sprintf("%s remembers %s", m.name, v.key), func() bool {
		return v.pool.where(m, v.key).Remembered.State == "remembered"
	})
}

func (v *keepsVisitor) request(ctx context.Context, m *member, page string) *http.Request {
	req, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.web+"/"+v.pool.name+"/"+page, nil) // the URL is valid
	req.Header.Set("X-Key", v.key)
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.cookie != "" {
		req.Header.Set("Cookie", v.cookie)
	}
	return req
}

// awaitMoveKnown waits until a balancer has been told of the node that has served a conversation's last turn; see begin.
func (v *keepsVisitor) awaitMoveKnown(m *member) {
	path := v.path()
	waittest.For(v.pool.site.t, fmt.Sprintf("%s knows where %s has moved", m.name, v.key), func() bool {
		return len(path) == 0 || slices.Index(v.pool.where(m, v.key).Homes, core.NodeID(path[len(path)-1])) == 0
	})
}

// get returns the node that serves a page. Only a room on a killed node may be refused, until the balancers agree on its new owner.
func (v *keepsVisitor) get(m *member, page string) (node string, _ error) {
	s := v.pool.site
	ctx, cancel := context.WithTimeout(s.t.Context(), waittest.HangTimeout)
	defer cancel()
	for {
		resp, err := s.client.Do(v.request(ctx, m, page))
		if err != nil {
			return "", fmt.Errorf("%s: %w", m.name, err)
		}
		body, _ := io.ReadAll(resp.Body) // only for the error message
		resp.Body.Close()
		switch {
		case resp.StatusCode == http.StatusOK:
			if cookie, _, _ := strings.Cut(resp.Header.Get("Set-Cookie"), ";"); cookie != "" {
				v.mu.Lock()
				v.cookie = cookie
				v.mu.Unlock()
			}
			return resp.Header.Get("Node"), nil
		case v.pool.keeps == "rooms" && v.node == leavingNode && s.nodes[leavingNode].stopped.Load():
			time.Sleep(reconnectPause)
		default:
			return "", fmt.Errorf("%s: GET %s: %s: %s", m.name, page, resp.Status, body)
		}
	}
}

// reconnectPause is the backoff of a room's clients.
const reconnectPause = 200 * time.Millisecond

// stayConnected keeps the WebSocket of a room's ith member open until ctx is done.
func (v *keepsVisitor) stayConnected(ctx context.Context, i int, m *member) {
	setNode := func(node string) {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.members[i] = node
	}
	for ; ctx.Err() == nil; time.Sleep(reconnectPause) {
		req := v.request(ctx, m, "join")
		req.Header.Set("Connection", "Upgrade")
		req.Header.Set("Upgrade", "websocket")
		req.Header.Set("Sec-WebSocket-Version", "13")
		req.Header.Set("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ==")
		resp, err := v.pool.site.client.Do(req)
		if err != nil {
			continue // the balancer is restarting
		}
		if resp.StatusCode == http.StatusSwitchingProtocols {
			v.record(resp.Header.Get("Node"), nil)
			setNode(resp.Header.Get("Node"))
			stop := context.AfterFunc(ctx, func() { resp.Body.Close() })
			io.CopyN(io.Discard, resp.Body, 1) // nodes send nothing, so any byte is part of a close frame
			stop()
			setNode("")
		}
		resp.Body.Close()
	}
}

// roomNode returns the node to which all members of a room are connected, or "" if there is none.
func (v *keepsVisitor) roomNode() string {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.members[0] != v.members[1] {
		return ""
	}
	return v.members[0]
}

// keepsHold is a set of requests to which the nodes respond only after release. The load is thus the same on any machine.
type keepsHold struct {
	site     *keepsSite
	released chan struct{}
	arrived  atomic.Int64 // at a node
	ended    atomic.Int64
	pending  sync.WaitGroup
	requests []*heldRequest
}

type heldRequest struct {
	visitor *keepsVisitor
	node    string
	err     error
}

func (s *keepsSite) newHold() *keepsHold {
	h := &keepsHold{site: s, released: make(chan struct{})}
	s.hold.Store(h)
	return h
}

func (h *keepsHold) send(v *keepsVisitor, m *member) {
	r := &heldRequest{visitor: v}
	h.requests = append(h.requests, r)
	h.pending.Go(func() {
		r.node, r.err = v.get(m, "hold")
		h.ended.Add(1)
	})
}

// await waits until each request is at a node or in a queue, or has failed.
func (h *keepsHold) await() {
	waittest.Until(h.site.t, func() string {
		placed := h.arrived.Load() + h.ended.Load()
		if placed < int64(len(h.requests)) && h.site.hasLimit {
			h.site.checkPools(func(_ *keepsPool, status core.PoolStatus) string {
				placed += status.Waiting
				return ""
			})
		}
		if placed < int64(len(h.requests)) {
			return fmt.Sprintf("%d of %d requests are at a node or in a queue", placed, len(h.requests))
		}
		return ""
	})
}

// release lets the nodes respond, and records the responses in the order of sending.
func (h *keepsHold) release() {
	close(h.released)
	h.pending.Wait()
	for _, r := range h.requests {
		r.visitor.record(r.node, r.err)
	}
}
