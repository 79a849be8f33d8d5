package serve

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"roost"
	"roost/internal/admin/api"
	"roost/internal/machine/listen"
	"roost/internal/machine/systemd"
	"roost/internal/machine/upgrade"
)

// Upgrade starts the program anew, gives it all sockets, and returns when it serves. This process then ends with the last
// of its connections. When the new one fails, nothing has changed; the error has its last words.
//
// No connection is refused: (1) the new process has the sockets before (2) this one stops accepting, and (3) accepts what the kernel
// has queued by then.
func (b *Balancer) Upgrade(ctx context.Context) (api.Upgrade, error) {
	if b.o.Program == nil {
		return api.Upgrade{}, errors.New("this balancer does not know which program to start")
	}
	if err := b.lockChanges(ctx); err != nil {
		return api.Upgrade{}, err
	}
	b.upgrading.Store(true)
	child, err := b.startChild(ctx)
	if err != nil {
		b.upgrading.Store(false)
		b.storage.Resume()
		if b.ending.Err() != nil {
			b.storage.Release() // as every end does; this one came before Resume
		}
		b.unlockChanges()
		b.log.Error("upgrade failed; this process goes on", "error", err)
		return api.Upgrade{}, err
	}
	// From here on changeLock is never unlocked: nothing changes in this process any more.
	b.tellSystemd(systemd.MainPID(child.PID))
	left := b.open()
	b.older.Leave()
	replaced := upgrade.Replaced{Snapshot: &b.snapshot, Listeners: b.listenerStatus, StopPlan: b.stopControl, Census: b.engine.Census, Tables: tableCodec(), Log: b.log}
	b.support.start("latest process", func(ctx context.Context) error { return replaced.Follow(ctx, child.Link) })
	b.services.Leave()
	b.rendered.Stop()
	closeAdmin(b.inUse.admin)
	b.inUse.mu.Lock() // requests that came in by them may still look
	b.inUse.admin = nil
	b.inUse.mu.Unlock()
	b.support.start("new process", func(ctx context.Context) error {
		select {
		case <-child.Ended():
			if err := child.Err(); err != nil {
				b.log.Error("the new process has ended; nobody takes new connections", "pid", child.PID, "error", err)
			} else { // it was told to, or was upgraded itself
				b.log.Info("the new process has ended", "pid", child.PID)
			}
		case <-ctx.Done():
		}
		return nil
	})
	close(b.replaced) // Run may end now, so no goroutine may be started after this
	if b.stopGossip != nil {
		b.stopGossip() // the new process waits for the port
	}
	awaitClosed(b.allListeners()) // by Run. Clients that connect after the answer get the new process
	b.log.Info("upgraded: the new process serves, this one ends with its last connection", "version", child.Version, "pid", child.PID, "connections", left)
	return api.Upgrade{Version: child.Version, PID: child.PID, Left: left}, nil
}

// startChild returns when the new process serves, with our sockets.
func (b *Balancer) startChild(ctx context.Context) (*upgrade.Child, error) {
	if b.storage.Status().Kind == "memory" && b.edits.stored.Rev > 0 {
		return nil, &roost.ChangeError{Code: roost.CodeStoreAway, Text: fmt.Sprintf("%d changes were made through the API, and the memory store cannot hand them over: use store: sqlite", b.edits.stored.Rev)}
	}
	b.peers.Save(ctx)
	b.saveHistory(ctx)
	b.storage.Settle(ctx) // the new process starts with our last tables
	b.storage.Pause()     // and stores its own
	handover, err := b.o.Inherited.HandOver(b.openSockets())
	if err != nil {
		return nil, fmt.Errorf("upgrade: %w", err)
	}
	defer handover.Close()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(b.ending, cancel)() // a balancer that ends waits for no child
	o := *b.o.Program
	o.Files, o.Env = handover.Files, slices.Concat(o.Env, []string{handover.Env}, b.services.Environment())
	var theirs func() []upgrade.Open
	o.Older, theirs = b.older.Links()
	o.Open = func() upgrade.Message {
		open := upgrade.StillOpen(b.snapshot.Load(), b.listenerStatus(), b.engine.Census())
		return upgrade.Message{Open: &open, Older: theirs()}
	}
	child, err := upgrade.Start(ctx, o)
	if err != nil {
		return nil, err
	}
	handover.Taken()
	return child, nil
}

// openSockets are those that this process accepts from, or has for services.
func (b *Balancer) openSockets() (all []listen.Socket) {
	for _, l := range b.allListeners() {
		if !l.retired && l.socket != nil {
			all = append(all, listen.Socket{Address: l.conf.Address, Listener: l.socket.Listener})
		}
	}
	for _, l := range b.inUse.admin {
		all = append(all, listen.Socket{Address: l.address, Listener: l.socket.Listener})
	}
	return append(all, b.inUse.claimed...)
}
