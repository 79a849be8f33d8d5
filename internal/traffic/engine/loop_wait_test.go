package engine

import (
	"testing"
	"time"

	"roost/internal/core/mono"
)

const okResponse = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"

func TestLoopWithoutWorkRarelyWakesUp(t *testing.T) {
	s := newTestLoop(t, func(s *setup) {
		s.listener.IdleTimeout = time.Hour
		s.pool.IdleTimeout = time.Hour
	}, oneNode)
	s.kernel.fullWaits = true
	notes := 0
	s.loop.engine.opts.Active = func() { notes++ }
	s.loop.engine.opts.Traffic = func(int) { notes++ }
	turnsIn := func(d time.Duration) (n int) {
		for until := s.kernel.now.Add(d); s.kernel.now.Before(until); n++ {
			s.loop.turn()
		}
		return n
	}
	if n := turnsIn(10 * time.Minute); n > 11 || notes > 0 {
		t.Errorf("ten minutes without connections: %d turns and %d calls of Active, want at most 11 and 0", n, notes)
	}

	c := s.client(1<<20, getRequest)
	s.node(0).receive([]byte(okResponse))
	turnsIn(10 * time.Second)
	if notes == 0 {
		t.Error("a request was not noted")
	}
	notes = 0
	if n := turnsIn(time.Minute); n > 20 || notes > 0 || c.closed {
		t.Errorf("a minute with idle connections: %d turns, %d calls of Active, closed %v; want at most 20, 0 and false", n, notes, c.closed)
	}
}

func TestOnlySlowOrFailedRequestsMakeTheProcessActive(t *testing.T) {
	for _, c := range []struct {
		name, response string
		slow, want     bool
	}{
		{"quick", okResponse, false, false},
		{"slow", okResponse, true, true},
		{"error", "HTTP/1.1 500 Failed\r\nContent-Length: 0\r\n\r\n", false, true},
		{"garbage", "garbage\r\n\r\n", false, true},
	} {
		s := newTestLoop(t, func(*setup) {}, oneNode)
		client := s.client(1<<20, getRequest)
		s.node(0).receive([]byte(okResponse))
		s.turns(4)
		active := false
		s.loop.engine.opts.Active = func() { active = true }
		client.receive([]byte(getRequest))
		s.turns(1)
		if c.slow {
			s.turns(2)
		}
		s.node(0).receive([]byte(c.response))
		s.turns(1)
		if active != c.want {
			t.Errorf("%s response: Active was called: %v, want %v", c.name, active, c.want)
		}
	}
}

func TestSleepingLoopClosesIdleConnectionsOnTime(t *testing.T) {
	for _, timeout := range []time.Duration{700 * time.Millisecond, 7 * time.Second, 75 * time.Second} {
		s := newTestLoop(t, func(s *setup) {
			s.listener.IdleTimeout = timeout
			s.pool.IdleTimeout = 2 * timeout
		}, oneNode)
		c := s.client(1<<20, getRequest)
		s.kernel.fullWaits = true
		s.node(0).receive([]byte(okResponse))
		s.turns(1)
		began := s.kernel.now
		for i, f := range []*fakeFD{c, s.node(0)} {
			for turns := 0; !f.closed && !f.writeClosed && turns < 1000; turns++ {
				s.loop.turn()
			}
			want := time.Duration(i+1) * timeout
			if took := s.kernel.now.Sub(began); took < want || took > want+slotTime {
				t.Errorf("an idle connection was closed after %v, want %v to %v", took, want, want+slotTime)
			}
		}
	}
}

func TestLoopIsHotOnlyWhileEventsAreFrequent(t *testing.T) {
	var h heat
	now := mono.Time(0)
	hotAt := func(perWindow int) bool {
		for range 3 * perWindow {
			now = now.Add(heatWindow / time.Duration(perWindow))
			h.add(1, now)
		}
		return h.hot
	}
	for _, step := range []struct {
		perWindow int
		want      bool
	}{{hotEvents * 3 / 4, false}, {2 * hotEvents, true}, {hotEvents * 3 / 4, true}, {hotEvents / 4, false}} {
		if got := hotAt(step.perWindow); got != step.want {
			t.Errorf("at %d events per window, hot = %v, want %v", step.perWindow, got, step.want)
		}
	}
}
