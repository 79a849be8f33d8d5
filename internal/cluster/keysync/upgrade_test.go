package keysync

import (
	"math/rand/v2"
	"os"
	"testing"

	"roost/internal/core"
	"roost/internal/core/mono"
)

func TestSuccessorGetsAllKeysDespiteATimeout(t *testing.T) {
	count := 700_000 // more than the largest message of a link can hold
	if testing.Short() {
		count = 100_000
	}
	o, before := newOptions(t, "")
	older := New(o)
	o, after := newOptions(t, "")
	latest := New(o)
	now := mono.Now()
	keys := rand.NewPCG(1, 1)
	for range count {
		before.Put(core.KeyHash(keys.Uint64()), 1, 0, now)
	}
	messages := 0
	notify := func(request []byte) error {
		messages++
		if len(request) > 1<<20 {
			t.Fatalf("a message has %d bytes, want at most 1 MiB", len(request))
		}
		if messages == 3 {
			return os.ErrDeadlineExceeded
		}
		latest.AnswerProcess(request)
		return nil
	}
	if first, second := older.sendChoices(notify), older.sendChoices(notify); first == nil || second != nil {
		t.Fatalf("sendChoices returned %v and then %v, want a timeout and nil", first, second)
	}
	keys.Seed(1, 1)
	for n := range count {
		if got := after.Get(core.KeyHash(keys.Uint64()), now).Node; got != 1 {
			t.Fatalf("node of key %d = %d, want 1", n, got)
		}
	}
}
