package services

import (
	"context"
	"net"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/services/sockets"
	"roost/internal/services/supervisor/protocol"
)

// leavingInstances returns the previously wanted instances that are missing from wanted.
func (s *Services) leavingInstances(wanted []core.Service) (all []core.Service) {
	for _, old := range s.configured() {
		_, instance := serviceOf(old.ID)
		if instance != "" && !slices.ContainsFunc(wanted, func(w core.Service) bool { return w.ID == old.ID }) {
			all = append(all, old)
		}
	}
	return all
}

// Finish stops the instances that the last Apply left running. Call it once requests are no longer
// routed to them.
func (s *Services) Finish(ctx context.Context) {
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	s.mu.Lock()
	leaving := s.leaving
	wanted := s.wanted
	s.leaving = nil
	s.mu.Unlock()
	if len(leaving) == 0 {
		return
	}
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	for i := range leaving {
		s.returnWaitingClients(ctx, leaving[i].ID)
	}
	if _, err := s.applyExcept(ctx, s.Client(), wanted, nil, anyService); err != nil {
		s.o.Log.Warn("failed to stop instances that were removed from the configuration", "error", err)
	}
}

// returnWaitingClients resets the connections that wait for the start of an instance, in such a way that the engine
// sends their requests to other nodes. A program that is ready serves its queue itself before it stops.
func (s *Services) returnWaitingClients(ctx context.Context, id core.ServiceID) {
	s.mu.Lock()
	status := s.states[id]
	local := s.local(id)
	s.mu.Unlock()
	if isReady(&status) {
		return
	}
	var queued []net.Conn
	taken, err := s.Client().Take(ctx, id)
	if err == nil {
		queued, err = s.acceptQueued(taken)
	}
	if err != nil {
		s.o.Log.Warn("cannot send the waiting clients of a removed instance to other nodes", "service", id, "error", err)
		return
	}
	ports := make(map[uint16]bool, len(queued))
	for _, c := range queued {
		if from, ok := c.RemoteAddr().(*net.TCPAddr); ok {
			ports[uint16(from.Port)] = true
		}
	}
	local.Unaccepted.Store(&ports)
	for _, c := range queued {
		reset(c)
	}
}

// acceptQueued returns the connections that are queued on the sockets, and closes the sockets' files.
func (s *Services) acceptQueued(taken []protocol.Listener) (all []net.Conn, err error) {
	queued := 0
	for _, l := range taken {
		n, _ := sockets.Queued(l.File)
		queued += n
	}
	ln, err := newListener(taken, s.forwards.giveBack)
	if err != nil {
		return nil, err
	}
	defer ln.Close()
	timeout := time.AfterFunc(time.Second, func() { ln.Close() }) // the program may get ready, and accept some first
	defer timeout.Stop()
	for range queued {
		c, err := ln.Accept()
		if err != nil {
			break
		}
		all = append(all, c)
	}
	return all, nil
}
