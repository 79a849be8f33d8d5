package gossip_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/cluster/gossip"
	"roost/internal/cluster/gossip/gossiptest"
	"roost/internal/core"
)

// answering gives a member a handler that echoes each request after the names of both members.
func answering(o *gossip.Options) {
	seeds("10.0.0.1:7946")(o)
	id := string(o.Self.ID)
	o.Answer = func(ctx context.Context, from core.MemberID, question []byte) ([]byte, error) {
		switch string(question) {
		case "no":
			return nil, errors.New("not today")
		case "wait":
			<-ctx.Done()
			return nil, ctx.Err()
		case "much":
			return make([]byte, gossip.MaxCall+1), nil
		}
		return fmt.Appendf(nil, "%s to %s: %s", id, from, question), nil
	}
}

func TestCallReturnsResponseOrError(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(8, lan)
		a := start(t, n, "a", "10.0.0.1", answering)
		b := start(t, n, "b", "10.0.0.2", answering)
		mute := start(t, n, "mute", "10.0.0.3", seeds("10.0.0.1:7946"))
		timeUntil(t, 5*time.Second, "three members", agree([]*member{a, b, mute}, "a b mute"))
		large := strings.Repeat("x", gossip.MaxCall-100)
		for _, question := range []string{"", "who", large} {
			got, err := a.Call(t.Context(), "b", []byte(question))
			if want := "b to a: " + question; err != nil || string(got) != want {
				t.Errorf("Call(%.20q) = %.20q, %v; want %.20q", question, got, err, want)
			}
		}
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for _, c := range []struct {
			ctx      context.Context
			to       core.MemberID
			question string
			want     error
			text     string
		}{
			{t.Context(), "b", "no", gossip.ErrRefused, "request to b: refused: not today"},
			{t.Context(), "b", "much", gossip.ErrRefused, "request to b: refused: too large: the response has 8388609 bytes, and the limit is 8388608"},
			{t.Context(), "b", large + large, gossip.ErrTooLarge, ""},
			{t.Context(), "c", "who", gossip.ErrUnknown, "request to c: member is unknown or unreachable"},
			{t.Context(), "a", "who", gossip.ErrUnknown, "request to a: member is unknown or unreachable"},
			{t.Context(), "mute", "who", gossip.ErrRefused, "request to mute: refused: this member does not handle requests"},
			{short, "b", "wait", context.DeadlineExceeded, "request to b: no response: context deadline exceeded"},
		} {
			_, err := a.Call(c.ctx, c.to, []byte(c.question))
			if !errors.Is(err, c.want) || (c.text != "" && err.Error() != c.text) {
				t.Errorf("Call(%s, %.20q) = %v, want %v with the text %q", c.to, c.question, err, c.want, c.text)
			}
		}
		b.stop()
		if _, err := b.Call(t.Context(), "a", nil); !errors.Is(err, gossip.ErrNoMember) && !errors.Is(err, gossip.ErrUnknown) {
			t.Errorf("Call on a stopped member = %v, want ErrNoMember or ErrUnknown", err)
		}
	})
}

// A new member can reach and call its peers before all of them know it.
func TestCallsOfNewMemberAreHandledPromptlyAndOnce(t *testing.T) {
	const count = 12
	for seed := range uint64(3) {
		bubble(t, func(t *testing.T) {
			n := gossiptest.New(seed, gossiptest.Link{Delay: lan.Delay})
			var answers atomic.Int32
			var all []*member
			for i := range count {
				all = append(all, start(t, n, fmt.Sprintf("m%02d", i+1), fmt.Sprintf("10.0.0.%d", i+1), func(o *gossip.Options) {
					seeds("10.0.0.1:7946")(o)
					o.Answer = func(context.Context, core.MemberID, []byte) ([]byte, error) { answers.Add(1); return nil, nil }
				}))
			}
			timeUntil(t, 10*time.Second, "all members", func() bool { return allSee(all, count) })
			time.Sleep(20 * time.Second)
			c := start(t, n, "new", "10.0.1.1", seeds("10.0.0.1:7946"))
			took := make(chan time.Duration, count)
			called := map[string]bool{"new": true}
			timeUntil(t, 10*time.Second, "the new member has called all others", func() bool {
				for id := range strings.FieldsSeq(c.names()) {
					if !called[id] {
						called[id] = true
						go func() {
							began := time.Now()
							if _, err := c.Call(t.Context(), core.MemberID(id), nil); err != nil {
								t.Error(err)
							}
							took <- time.Since(began)
						}()
					}
				}
				return len(called) == count+1
			})
			var longest time.Duration
			for range count {
				longest = max(longest, <-took)
			}
			if t.Logf("the slowest call took %v", longest); longest > 3*time.Second {
				t.Errorf("the slowest call took %v, want at most 3s", longest)
			}
			time.Sleep(20 * time.Second)
			if got := answers.Load(); got != count {
				t.Errorf("%d calls were handled %d times, want once each", count, got)
			}
			for _, m := range all {
				if s := m.Stats(); s.Refused.Replayed+s.Dropped > 0 {
					t.Errorf("Stats of %s = %+v, want no replayed or dropped messages", m.Self().ID, s)
				}
			}
		})
	}
}

func TestConcurrentCallsAreLimited(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(9, lan)
		var now, most atomic.Int32
		a := start(t, n, "a", "10.0.0.1", answering)
		b := start(t, n, "b", "10.0.0.2", func(o *gossip.Options) {
			answering(o)
			o.Answer = func(context.Context, core.MemberID, []byte) ([]byte, error) {
				most.Store(max(most.Load(), now.Add(1)))
				defer now.Add(-1)
				time.Sleep(10 * time.Millisecond)
				return nil, nil
			}
		})
		timeUntil(t, 5*time.Second, "two members", agree([]*member{a, b}, "a b"))
		errs := make(chan error)
		for range 60 {
			go func() { _, err := a.Call(t.Context(), "b", nil); errs <- err }()
		}
		for range 60 {
			if err := <-errs; err != nil {
				t.Error(err)
			}
		}
		if got := most.Load(); got != 4 {
			t.Errorf("%d calls were handled concurrently, want 4", got)
		}
	})
}

func TestKeyRotationLosesNoMember(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(10, lan)
		all := group(t, n, 3)
		names := "m01 m02 m03"
		timeUntil(t, 5*time.Second, "three members", agree(all, names))
		next := []byte("a key of 32 bytes: 0123456789abc")
		if _, err := all[0].AddKey(t.Context(), []byte("short")); err == nil {
			t.Error("AddKey accepted a 5-byte key")
		}
		if _, err := all[0].RemoveKey(t.Context(), key); err == nil {
			t.Error("RemoveKey removed the key in use")
		}
		for _, step := range []func(context.Context, []byte) (map[core.MemberID]error, error){all[0].UseKey, all[1].AddKey} {
			if missed, err := step(t.Context(), next); err != nil || len(missed) > 0 {
				t.Fatalf("UseKey or AddKey = %v, %v; want no missed members", missed, err)
			}
		}
		if missed, err := all[2].RemoveKey(t.Context(), key); err != nil || len(missed) > 0 {
			t.Fatalf("RemoveKey = %v, %v; want no missed members", missed, err)
		}
		time.Sleep(20 * time.Second)
		for _, m := range all {
			if keys := m.Keys(); len(keys) != 1 || !bytes.Equal(keys[0], next) || m.names() != names {
				t.Errorf("%s has %d keys and the members %q, want only the new key and %q", m.Self().ID, len(keys), m.names(), names)
			}
			if s := m.Stats(); s.Refused.Key > 0 {
				t.Errorf("%s refused %d packets for their key, want 0", m.Self().ID, s.Refused.Key)
			}
		}
		// A member that missed the rotation cannot join. UseKey switches only if all members got the key.
		old := start(t, n, "old", "10.0.0.9", seeds("10.0.0.1:7946"))
		timeUntil(t, time.Second, "the member with the old key is running", func() bool { return old.names() == "old" })
		if _, err := old.Join(t.Context(), []string{"10.0.0.2:7946"}); err == nil || !strings.Contains(err.Error(), "different gossip key") {
			t.Errorf("Join with an old key = %v, want an error about a different gossip key", err)
		}
		n.Split([]string{"10.0.0.3"}, []string{"10.0.0.1", "10.0.0.2"})
		missed, err := all[0].UseKey(t.Context(), key)
		if err != nil || len(missed) != 1 || missed["m03"] == nil || !bytes.Equal(all[0].Keys()[0], next) {
			t.Errorf("UseKey with m03 cut off = %v, %v; want only m03 missed, and no change of the key in use", missed, err)
		}
	})
}

func TestStrangersAreRefusedCountedAndLoggedOnce(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(11, lan)
		log, lines := record()
		home := start(t, n, "home", "10.0.0.1", func(o *gossip.Options) { o.Log = log })
		start(t, n, "key", "10.0.0.2", func(o *gossip.Options) { o.Keys = [][]byte{[]byte("another key ....")}; seeds("10.0.0.1:7946")(o) })
		start(t, n, "other", "10.0.0.3", func(o *gossip.Options) { o.Cluster = "other"; seeds("10.0.0.1:7946")(o) })
		from := netipOf(home)
		send := func(body string) { n.Send(gossiptest.Packet{From: from, To: from, Body: []byte(body)}) }
		time.Sleep(30 * time.Second)
		send("GET / HTTP/1.1\r\n\r\n")
		send("\xf4\x13roost7-0123456789ab anything")
		time.Sleep(time.Second)
		s := home.Stats()
		if s.Refused.Key < 2 || s.Refused.Cluster < 3 || s.Refused.Protocol != 1 || len(s.Peers) > 0 {
			t.Errorf("Stats = %+v, want no peers, and refusals for key (at least 2), cluster (at least 3) and protocol (1)", s)
		}
		if home.names() != "home" {
			t.Errorf("members = %q, want only home", home.names())
		}
		text := lines()
		for _, want := range []string{
			"from=10.0.0.2 why=\"peer uses a different gossip key\"", "from=10.0.0.3 why=\"peer belongs to another cluster\"",
			"from=10.0.0.1 why=\"peer uses protocol version roost7, not roost1\"",
		} {
			if strings.Count(text, want) != 1 {
				t.Errorf("the log has %s %d times, want once:\n%s", want, strings.Count(text, want), text)
			}
		}
	})
}

func TestIdleForeignConnectionsDoNotBlockMembers(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(12, gossiptest.Link{Delay: 500 * time.Microsecond})
		a := start(t, n, "a", "10.0.0.1", answering)
		b := start(t, n, "b", "10.0.0.2", answering)
		timeUntil(t, 5*time.Second, "two members", agree([]*member{a, b}, "a b"))
		stranger := n.Host("10.9.9.9")
		for range 300 {
			if c, err := stranger.Dial(t.Context(), b.Self().Addr); err == nil {
				defer c.Close()
			}
		}
		began := time.Now()
		for range 10 {
			if _, err := a.Call(t.Context(), "b", []byte("who")); err != nil {
				t.Error(err)
			}
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("ten calls took %v, want at most 1s", took)
		}
	})
}

func TestForgottenMemberIsNotRetried(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(12, lan)
		all := group(t, n, 3)
		timeUntil(t, 5*time.Second, "three members", agree(all, "m01 m02 m03"))
		if _, err := all[0].Forget(t.Context(), "m03"); err == nil {
			t.Error("Forget succeeded for a reachable member")
		}
		n.Split([]string{"10.0.0.3"}, []string{"10.0.0.1", "10.0.0.2"})
		timeUntil(t, 5*time.Second, "two members", agree(all[:2], "m01 m02"))
		if s := all[1].Stats(); s.Missing != 1 {
			t.Errorf("Stats.Missing after the partition = %d, want 1", s.Missing)
		}
		if missed, err := all[0].Forget(t.Context(), "m03"); err != nil || len(missed) > 0 {
			t.Errorf("Forget = %v, %v; want no missed members", missed, err)
		}
		if s := all[1].Stats(); s.Missing != 0 {
			t.Errorf("Stats.Missing after Forget = %d, want 0", s.Missing)
		}
	})
}

func TestPublishTopicEnforcesLimits(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(13, lan)
		all := group(t, n, 2)
		m := all[0]
		if err := m.PublishTopic("large", make([]byte, gossip.MaxTopicBytes+1)); !errors.Is(err, gossip.ErrTooLarge) {
			t.Errorf("PublishTopic of MaxTopicBytes+1 = %v, want ErrTooLarge", err)
		}
		if err := m.PublishTopic("large", make([]byte, gossip.MaxTopicBytes)); err != nil {
			t.Errorf("PublishTopic of MaxTopicBytes = %v, want nil", err)
		}
		if err := m.PublishTopic("more", []byte("x")); !errors.Is(err, gossip.ErrTooLarge) {
			t.Errorf("PublishTopic beyond the total size limit = %v, want ErrTooLarge", err)
		}
		timeUntil(t, 10*time.Second, "the large topic arrives", func() bool { return len(all[1].receivedTopics()["m01 large"]) == gossip.MaxTopicBytes })
		if err := m.PublishTopic("large", nil); err != nil {
			t.Errorf("withdrawing the large topic = %v, want nil", err)
		}
		for i := range gossip.MaxTopics - 1 {
			if err := m.PublishTopic(fmt.Sprint(i), []byte("x")); err != nil {
				t.Errorf("PublishTopic number %d = %v, want nil", i, err)
			}
		}
		if err := m.PublishTopic("one more", []byte("x")); !errors.Is(err, gossip.ErrTooLarge) {
			t.Errorf("PublishTopic beyond MaxTopics = %v, want ErrTooLarge", err)
		}
		timeUntil(t, 10*time.Second, "the large topic is withdrawn and the others arrive", func() bool {
			topics := all[1].receivedTopics()
			return len(topics) == gossip.MaxTopics-1 && topics["m01 large"] == ""
		})
	})
}

func TestLastKeyThatFitsTheRingCanBeUsed(t *testing.T) {
	bubble(t, func(t *testing.T) {
		all := group(t, gossiptest.New(10, lan), 2)
		timeUntil(t, 5*time.Second, "two members", agree(all, "m01 m02"))
		var last []byte
		for i := range 7 { // the ring holds eight
			last = bytes.Repeat([]byte{byte(i + 1)}, 32)
			if missed, err := all[0].AddKey(t.Context(), last); err != nil || len(missed) > 0 {
				t.Fatalf("AddKey = %v, %v; want no missed members", missed, err)
			}
		}
		if missed, err := all[0].UseKey(t.Context(), last); err != nil || len(missed) > 0 {
			t.Fatalf("UseKey = %v, %v; want no missed members", missed, err)
		}
	})
}
