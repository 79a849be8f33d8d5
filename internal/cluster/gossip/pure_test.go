package gossip

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"pgregory.net/rapid"

	"roost/internal/core"
)

func incarnationOf(n int) core.Incarnation { return core.Incarnation{byte(n), 1} }

// Stores converge despite reordered and duplicate entries, and a digest identifies the entries that a peer lacks.
func TestTopicStoresConvergeInAnyOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		twin := map[key]entry{} // the highest version of each
		var all []entry
		for i := range rapid.IntRange(0, 40).Draw(t, "entries") {
			k := key{incarnationOf(rapid.IntRange(1, 3).Draw(t, "life")), string(rune('a' + rapid.IntRange(0, 3).Draw(t, "topic")))}
			e := entry{k, uint64(i + 1), rapid.SliceOfN(rapid.Byte(), 0, 3).Draw(t, "body")}
			if rapid.Bool().Draw(t, "withdrawn") {
				e.body = nil
			}
			all = append(all, e)
			twin[k] = e
		}
		some := all[:rapid.IntRange(0, len(all)).Draw(t, "known there")]
		var here, there topicStore
		for _, e := range rapid.Permutation(append(slices.Clone(all), some...)).Draw(t, "order") {
			here.put(e)
		}
		for _, e := range some {
			there.put(e)
		}
		size := 0
		for k, want := range twin {
			size += len(want.body)
			if got, _ := here.get(k); got.version != want.version || !bytes.Equal(got.body, want.body) {
				t.Fatalf("get(%v) = %v, want %v", k, got, want)
			}
		}
		if here.size != size {
			t.Fatalf("store size = %d, want %d", here.size, size)
		}
		versions := map[key]uint64{}
		if err := readEntries(there.digest(nil), func(e entry) { versions[e.key] = e.version }); err != nil {
			t.Fatal(err)
		}
		for l := range here.members {
			for _, k := range here.missing(versions, l) {
				e, _ := here.get(k)
				there.put(e)
			}
		}
		for k, want := range twin {
			if got, _ := there.get(k); got.version != want.version {
				t.Fatalf("get(%v) after the sync = %v, want %v", k, got, want)
			}
		}
		for l := range maps.Clone(here.members) {
			here.drop(l)
		}
		if here.size != 0 || len(here.members) != 0 {
			t.Fatalf("%d bytes and %d members are left after dropping all, want none", here.size, len(here.members))
		}
	})
}

func TestReplayWindowAcceptsEachNumberOnce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var w window
		seen := map[uint64]bool{}
		top := uint64(0)
		for range rapid.IntRange(1, 300).Draw(t, "numbers") {
			n := rapid.Uint64Range(top-min(top, windowSize+10), top+10).Draw(t, "number")
			if rapid.IntRange(0, 20).Draw(t, "far") == 0 {
				n += rapid.Uint64Range(0, 3*windowSize).Draw(t, "by")
			}
			want := n > 0 && !seen[n] && n+windowSize > top
			if got := w.first(n); got != want {
				t.Fatalf("first(%d) after a maximum of %d = %v, want %v", n, top, got, want)
			}
			seen[n] = true
			top = max(top, n)
		}
	})
}

func TestContactsAreRetriedIndefinitelyWithBackoff(t *testing.T) {
	now := time.Unix(1, 0)
	half := func() float64 { return 0.5 }
	cs := contacts{}
	cs.learn(now, "seed")
	cs.markReachable(now, "a", "a")
	cs.markReachable(now, "b", "b") // stays reachable
	cs.missed(now, "a")
	tries := map[string][]time.Duration{}
	for at := time.Duration(0); at < 2*time.Hour; at += 100 * time.Millisecond {
		for _, a := range cs.due(now.Add(at), 8, half) {
			tries[a] = append(tries[a], at)
			if cs.tried(now.Add(at), a, false) != (a == "seed" && at == warnAfter) {
				t.Errorf("tried(%s) at %v has the wrong result, want true only for the seed at %v", a, at, warnAfter)
			}
		}
	}
	for a, first := range map[string]time.Duration{"seed": 0, "a": minRetryDelay} {
		at := tries[a]
		if at[0] != first {
			t.Errorf("first attempt for %s after %v, want %v", a, at[0], first)
		}
		for i := range at[1:] {
			gap := at[i+1] - at[i]
			limit := max(at[i]/100, minRetryDelay) + 100*time.Millisecond
			if gap > min(limit, maxRetryDelay) || gap < minRetryDelay {
				t.Errorf("retry delay for %s after %v = %v, want %v to %v", a, at[i], gap, minRetryDelay, min(limit, maxRetryDelay))
			}
		}
		if n := len(at); n < 2*3600/30 || n > 1000 {
			t.Errorf("%s was tried %d times in two hours, want 240 to 1000", a, n)
		}
	}
	if cs.missing() != 2 {
		t.Errorf("missing() = %d, want 2", cs.missing())
	}
	for i := range 2 * maxContacts {
		cs.learn(now.Add(-time.Hour), fmt.Sprint(i))
	}
	if len(cs) != maxContacts || cs["a"] == nil || !slices.Equal(cs.known(), []string{"b", "a"}) {
		t.Errorf("%d contacts, known() = %v; want %d and [b a]", len(cs), cs.known(), maxContacts)
	}
}

// alone returns a member without peers.
func alone(t *testing.T) *Cluster {
	c, err := New(Options{Self: core.Member{ID: "me", Incarnation: incarnationOf(1)}, Cluster: "c", Bind: "127.0.0.1:0",
		Keys: [][]byte{make([]byte, 16)}, Network: nowhere})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// other returns incarnation n of a peer, always at the same address.
func other(n int) *memberlist.Node {
	k := nodeMeta{core.Member{ID: "other", Incarnation: incarnationOf(n)}, int64(n)}
	return &memberlist.Node{Addr: net.IPv4(10, 0, 0, 2), Port: 7946, Meta: k.encode()}
}

// The old incarnation of a crashed member is declared dead after the new one has joined at the same address.
func TestMemberRestartedAtSameAddressIsNotRetried(t *testing.T) {
	c := alone(t)
	d := delegate{c}
	d.NotifyJoin(other(2))
	d.NotifyJoin(other(3))
	d.NotifyLeave(other(2))
	if at := c.contacts.next(); !at.IsZero() {
		t.Errorf("a retry is scheduled at %v for a reachable address, want none", at)
	}
	d.NotifyLeave(other(3))
	if at := c.contacts.next(); at.IsZero() {
		t.Error("no retry is scheduled after the last incarnation has left")
	}
}

// The queue is bounded, its requests expire, and replays are refused.
func TestRequestsFromUnknownMembersAreQueued(t *testing.T) {
	c := alone(t)
	d := delegate{c}
	for i := range 2 * maxQuestions {
		for range 2 {
			d.NotifyMsg(question{from: incarnationOf(2 + i%2), to: incarnationOf(1), number: uint64(i + 1)}.encode())
		}
	}
	if len(c.earlyQuestions) != maxQuestions || c.stats.Dropped != maxQuestions || c.stats.Refused.Replayed != 2*maxQuestions {
		t.Errorf("%d requests queued, stats %+v; want %d queued, as many dropped, and twice as many replayed", len(c.earlyQuestions), c.stats, maxQuestions)
	}
	d.NotifyJoin(other(2))
	if len(c.earlyQuestions) != maxQuestions/2 || len(c.questions) != maxQuestions/2 {
		t.Errorf("after one of two senders joined: %d requests waiting and %d ready, want %d each", len(c.earlyQuestions), len(c.questions), maxQuestions/2)
	}
	c.cleanUp(time.Now().Add(requestTimeout + time.Second))
	if len(c.earlyQuestions) != 0 {
		t.Errorf("%d requests are queued after the timeout, want 0", len(c.earlyQuestions))
	}
}

func TestTopicsOfUnknownMembersExpire(t *testing.T) {
	c := alone(t)
	for i := range maxGone + 10 {
		e := entry{key{core.Incarnation{2, byte(i), byte(i >> 8)}, "topic"}, 1, []byte("body")}
		c.receiveTopics(e.append(nil), false)
	}
	c.cleanUp(time.Now().Add(2 * keepTopics))
	if len(c.peers) != maxGone || c.topics.size != 0 {
		t.Errorf("cleanUp kept %d peers and %d bytes of topics, want %d and 0", len(c.peers), c.topics.size, maxGone)
	}
}

func TestNodeMetaFitsMemberlistAndIsValidated(t *testing.T) {
	c := nodeMeta{core.Member{ID: core.MemberID(strings.Repeat("i", maxID)), Incarnation: incarnationOf(1), Roles: core.Balancer | core.Agent,
		Version: strings.Repeat("v", maxVersion)}, 12345}
	b := c.encode()
	if len(b) > 512 {
		t.Errorf("encoded node metadata has %d bytes, want at most 512", len(b))
	}
	if got, err := readNodeMeta(append(b, "of a newer version"...)); err != nil || got != c {
		t.Errorf("readNodeMeta with trailing data = %+v, %v; want %+v", got, err, c)
	}
	for _, id := range []core.MemberID{"", "a b", "a@b", "a\n", core.MemberID(strings.Repeat("i", maxID+1)), "\xff"} {
		c.member.ID = id
		if _, err := readNodeMeta(c.encode()); err == nil {
			t.Errorf("readNodeMeta accepted the invalid ID %q", id)
		}
	}
}

// FuzzMessage passes arbitrary bytes to every decoder. Decoded values must survive a round trip.
func FuzzMessage(f *testing.F) {
	f.Add(entry{key{incarnationOf(1), "topic"}, 300, []byte("body")}.append(entry{key{incarnationOf(2), ""}, 1, nil}.append(nil)))
	f.Add(question{incarnationOf(1), incarnationOf(2), 300, toProcess, []byte("body")}.encode()[1:])
	f.Add(answer{incarnationOf(1), 300, true, []byte("body")}.encode()[1:])
	f.Add(nodeMeta{core.Member{ID: "lb1", Incarnation: incarnationOf(1), Version: "1.0"}, 1}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		var all []entry
		size := 0
		readEntries(b, func(e entry) { all = append(all, e); size += len(e.body) + len(e.topic) })
		if size > len(b) {
			t.Errorf("readEntries returned %d bytes, want at most the input's %d", size, len(b))
		}
		var again []byte
		for _, e := range all {
			again = e.append(again)
		}
		i := 0
		err := readEntries(again, func(e entry) {
			if e.key != all[i].key || e.version != all[i].version || !bytes.Equal(e.body, all[i].body) || (e.body == nil) != (all[i].body == nil) {
				t.Errorf("round trip of an entry = %v, want %v", e, all[i])
			}
			i++
		})
		if err != nil || i != len(all) {
			t.Errorf("round trip returned %d entries, %v; want %d", i, err, len(all))
		}
		if q, err := readQuestion(b); err == nil {
			if r, err := readQuestion(q.encode()[1:]); err != nil || r.number != q.number || r.from != q.from || r.to != q.to || !bytes.Equal(r.body, q.body) {
				t.Errorf("round trip of a request = %v, %v; want %v", r, err, q)
			}
		}
		if a, err := readAnswer(b); err == nil {
			if r, err := readAnswer(a.encode()[1:]); err != nil || r.number != a.number || r.refused != a.refused || !bytes.Equal(r.body, a.body) {
				t.Errorf("round trip of a response = %v, %v; want %v", r, err, a)
			}
		}
		if c, err := readNodeMeta(b); err == nil {
			if d, err := readNodeMeta(c.encode()); err != nil || d != c || cmp.Compare(d.nodeName(), c.nodeName()) != 0 {
				t.Errorf("round trip of node metadata = %v, %v; want %v", d, err, c)
			}
		}
	})
}

// FuzzMember delivers arbitrary messages to a member, as a peer with the key could.
func FuzzMember(f *testing.F) {
	me := nodeMeta{member: core.Member{ID: "me", Incarnation: incarnationOf(1)}}
	f.Add(append([]byte{kindRumor}, entry{key{incarnationOf(2), "topic"}, 1, []byte("body")}.append(nil)...))
	f.Add(question{incarnationOf(2), incarnationOf(1), 1, toAddKey, []byte("body")}.encode())
	f.Add(answer{incarnationOf(2), 1, false, []byte("body")}.encode())
	f.Add((&datagram{from: incarnationOf(2), to: incarnationOf(1), sent: 5, echo: 3, topic: "topic", body: []byte("body")}).encode())
	f.Add(append([]byte{kindLeave}, me.member.Incarnation[:]...))
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := New(Options{Self: me.member, Cluster: "c", Bind: "127.0.0.1:0", Keys: [][]byte{make([]byte, 16)}, Network: nowhere,
			Datagram: func(core.Incarnation, string, []byte) {}})
		if err != nil {
			t.Fatal(err)
		}
		c.peers[incarnationOf(2)] = &peer{nodeMeta: nodeMeta{member: core.Member{ID: "other", Incarnation: incarnationOf(2), Roles: core.Balancer}}, reachable: true, verified: true}
		c.PublishTopic("mine", []byte("x"))
		d := delegate{c}
		d.NotifyMsg(b)
		d.MergeRemoteState(b, true)
		if e, _ := c.topics.get(key{incarnationOf(1), "mine"}); string(e.body) != "x" {
			t.Errorf("a peer's message changed the member's own topic to %q, want x", e.body)
		}
	})
}
