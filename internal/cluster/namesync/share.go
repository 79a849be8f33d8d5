package namesync

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"roost/internal/cluster/peers"
	"roost/internal/core"
	"roost/internal/core/groupnames"
)

// Each balancer has the names of the whole cluster, so that it can list and log groups without waiting
// for a peer:
//
//  1. A balancer whose names have changed publishes a new version number.
//  2. Each peer then requests the records after its cursors, in pages, until a response is empty.
//  3. A cursor of another generation counts as 0, because the log has been replaced.

const (
	topic        = "groupkeys"
	publishEvery = time.Second
	retryAfter   = 5 * time.Second
	maxResponse  = 1 << 20 // bytes of records
)

// cursor is a position in a peer's log of one pool.
type cursor struct {
	Generation uint64 `json:"generation"`
	Offset     int    `json:"offset"`
}

// cursors is the request on the topic. The response is a list of pages.
type cursors map[core.PoolID]cursor

type page struct {
	Pool    core.PoolID `json:"pool"`
	Records []byte      `json:"records"`
	Next    cursor      `json:"next"`
}

// sharing is the state of the exchange with other balancers.
type sharing struct {
	sender peers.Sender
	wake   chan struct{}

	mu        sync.Mutex // guards all below
	ahead     map[core.MemberID]bool
	balancers []core.Member // the reachable peers
}

func (n *Names) register() {
	s := &n.sharing
	s.wake = make(chan struct{}, 1)
	s.ahead = map[core.MemberID]bool{}
	s.sender = n.o.Peers.Register(peers.Topic{Name: topic, Answer: peers.Answerer(n.answer), Run: n.follow, Members: s.setMembers,
		Published: func(from core.Member, _ []byte) { s.noteAhead(from.ID) }})
}

func (n *Names) publish(version uint64) {
	n.sharing.sender.Publish(strconv.AppendUint(nil, version, 10))
}

// noteAhead records that a member may have new names.
func (s *sharing) noteAhead(id core.MemberID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ahead[id] = true
	s.signal()
}

func (s *sharing) setMembers(balancers []core.Member, _ bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.balancers = balancers
	s.signal()
}

func (s *sharing) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// takeDue returns the reachable balancers that may have new names. It drops the cursors of unreachable members.
func (s *sharing) takeDue(read map[core.MemberID]cursors) (due []core.MemberID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(read, func(id core.MemberID, _ cursors) bool {
		return !slices.ContainsFunc(s.balancers, func(m core.Member) bool { return m.ID == id })
	})
	for _, m := range s.balancers {
		if s.ahead[m.ID] {
			due = append(due, m.ID)
			delete(s.ahead, m.ID)
		}
	}
	return due
}

// follow fetches the new names of peers until ctx is done.
func (n *Names) follow(ctx context.Context) {
	read := map[core.MemberID]cursors{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.sharing.wake:
		}
		failed := false
		for _, id := range n.sharing.takeDue(read) {
			if read[id] == nil {
				read[id] = cursors{}
			}
			more, err := n.fetch(ctx, id, read[id])
			if err != nil {
				n.o.Log.Debug("failed to fetch the keys of groups; retrying", "member", id, "error", err)
				failed = true
			}
			if more || err != nil {
				n.sharing.noteAhead(id)
			}
		}
		if failed {
			select {
			case <-ctx.Done():
			case <-time.After(retryAfter):
			}
		}
	}
}

// fetch adds one response of a peer, and advances the cursors. It reports whether the peer may have more.
func (n *Names) fetch(ctx context.Context, from core.MemberID, at cursors) (more bool, err error) {
	response, err := n.sharing.sender.Call(ctx, from, at)
	if err != nil {
		return false, err
	}
	var pages []page
	if err := json.Unmarshal(response, &pages); err != nil {
		return false, err
	}
	for _, p := range pages {
		n.merge(p.Pool, groupnames.Records(p.Records))
		at[p.Pool] = p.Next
	}
	return len(pages) > 0, nil
}

// answer returns the records after a member's cursors. The member may be an agent, so keys that may be
// credentials are omitted even with show_keys: all.
func (n *Names) answer(_ context.Context, at cursors) ([]byte, error) {
	logs, _ := n.logs()
	n.mu.Lock()
	show := n.show
	n.mu.Unlock()
	if show == core.ShowKeysAll {
		show = core.ShowKeysAuto
	}
	var pages []page
	room := maxResponse
	for _, l := range logs {
		c := at[l.pool]
		if c.Generation != l.generation || !startsRecord(l.records, c.Offset) {
			c = cursor{Generation: l.generation}
		}
		records := l.records[c.Offset:].Page(room)
		if records == "" {
			continue
		}
		room -= len(records)
		c.Offset += len(records)
		pages = append(pages, page{Pool: l.pool, Records: []byte(records.Shown(show)), Next: c})
	}
	return json.Marshal(pages)
}

// startsRecord reports whether an offset is at the boundary of two records. From any other offset, parts of
// secret keys could be read as the fields of other records.
func startsRecord(records groupnames.Records, offset int) bool {
	return len(records.Page(offset)) == offset
}
