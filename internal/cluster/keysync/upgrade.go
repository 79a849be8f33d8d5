package keysync

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"sync"
	"time"

	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/machine/upgrade"
)

// For a while after an upgrade, two processes serve requests, and each learns sessions. Each asks the
// other about keys that it does not know, and the older one also sends its new choices.

// processRequest is the body of a call between the processes. The reply is a JSON list of encoded
// batches, with the choices for Recall.
type processRequest struct {
	Recall recallQuestion `json:"recall,omitempty"`
	Adopt  [][]byte       `json:"adopt,omitempty"` // encoded batches
}

// links returns the links to the other processes of this balancer.
func (k *Keys) links() []*upgrade.Link {
	if l := k.successor.Load(); l != nil {
		return []*upgrade.Link{l}
	}
	older, _ := k.o.Older.Links()
	return older
}

func callProcess(ctx context.Context, l *upgrade.Link, r processRequest) (batches [][]byte) {
	request, _ := json.Marshal(r) // numbers and strings always marshal
	if reply, err := l.Call(ctx, request); err == nil && json.Unmarshal(reply, &batches) == nil {
		return batches
	}
	return nil // the process has exited
}

// AnswerProcess replies to a call of another process of this balancer. An older process has no
// gossip, so the peers are asked for it.
func (k *Keys) AnswerProcess(request []byte) []byte {
	var r processRequest
	if json.Unmarshal(request, &r) != nil {
		return nil
	}
	k.merge(r.Adopt, true)
	var round []recall
	for pool, keys := range r.Recall {
		for _, key := range keys {
			if r := (recall{pool, key, time.Now().Add(callTimeout), func() {}}); !k.knows(r) {
				round = append(round, r)
			}
		}
	}
	if len(round) > 0 {
		k.recallRound(context.Background(), round, false) // has its own timeout
	}
	var batches [][]byte
	k.withSharer(func(s *keymemory.Sharer, now mono.Time) {
		for pool, keys := range r.Recall {
			if m, ok := s.Memory(pool); ok {
				batches = append(batches, m.Reveal(keys, now).Encode())
			}
		}
	})
	reply, _ := json.Marshal(batches)
	return reply
}

// askOlder merges what older processes know about the keys that a peer has asked for.
func (k *Keys) askOlder(ctx context.Context, r keymemory.Request) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var asking sync.WaitGroup
	older, _ := k.o.Older.Links()
	for _, l := range older {
		asking.Go(func() { k.merge(callProcess(ctx, l, processRequest{Recall: recallQuestion{r.Pool: r.Keys}}), true) })
	}
	asking.Wait()
}

// errReplaced makes a peer repeat its question until the successor has the gossip port.
var errReplaced = errors.New("this process is being replaced, and may lack the newest sessions")

// Replacing must be called before a new process is allowed to serve. That process may learn sessions
// before Replaced provides the link to it.
func (k *Keys) Replacing() {
	now := time.Now()
	k.replacingAt.Store(&now)
}

// awaitsSuccessor reports whether a new process may be serving that cannot be asked yet. If Replaced
// does not follow soon, the upgrade has failed.
func (k *Keys) awaitsSuccessor() bool {
	at := k.replacingAt.Load()
	return at != nil && k.successor.Load() == nil && time.Since(*at) < returnsWithin
}

// Replaced must be called when an upgrade has succeeded, with the link to the new process.
func (k *Keys) Replaced(successor *upgrade.Link) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.successor.Store(successor)
	close(k.replaced)
}

// handOver sends new choices to the successor, from the upgrade until ctx is done.
func (k *Keys) handOver(ctx context.Context) {
	select {
	case <-ctx.Done():
		return
	case <-k.replaced:
	}
	tick := time.NewTicker(keymemory.Interval)
	defer tick.Stop()
	for {
		k.sendChoices(k.successor.Load().Notify) // the next round retries
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// lastSendTimeout is how long an exiting process retries if its successor does not read.
const lastSendTimeout = 10 * time.Second

// SendToSuccessor sends the choices that the successor lacks. Call it before a replaced process
// exits.
func (k *Keys) SendToSuccessor() {
	for began := time.Now(); time.Since(began) < lastSendTimeout; {
		if err := k.sendChoices(k.successor.Load().Notify); !errors.Is(err, os.ErrDeadlineExceeded) {
			return // any other error means that the successor has exited
		}
	}
	k.o.Log.Warn("timed out sending remembered keys to the new process; they may move to other nodes")
}

// sendChoices sends the choices that the successor lacks, in messages that are far below a link's size
// limit. After an error, the next call continues with the message that failed.
func (k *Keys) sendChoices(notify func([]byte) error) error {
	k.handing.Lock()
	defer k.handing.Unlock()
	if err := k.sendUnsent(notify); err != nil {
		return err
	}
	k.withSharer(func(s *keymemory.Sharer, now mono.Time) {
		for _, m := range s.Memories() {
			b := m.TakeUnsent(now)
			if !k.handedOver { // choices since the file was saved may have gone only to the peers
				b = m.Recent(time.Since(k.savedAt.Add(-2*time.Second)), now)
			}
			k.unsent = append(k.unsent, b.Split()...)
		}
	})
	k.handedOver = true
	return k.sendUnsent(notify)
}

// sendUnsent empties k.unsent. The caller holds k.handing.
func (k *Keys) sendUnsent(notify func([]byte) error) error {
	for len(k.unsent) > 0 {
		request, _ := json.Marshal(processRequest{Adopt: [][]byte{k.unsent[0].Encode()}})
		if err := notify(request); err != nil {
			return err
		}
		k.unsent = k.unsent[1:]
	}
	k.unsent = nil
	return nil
}
