package proxy

import (
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
)

// newServiceSite returns a site whose only node is a local service that is not ready.
func newServiceSite(t *testing.T) (*site, *core.LocalNode) {
	s := newSiteOf(t, core.MissingBalance, "app-1")
	local := new(core.LocalNode)
	local.Unready.Store(true)
	s.pool.Nodes[0].Live.Local.Store(local)
	return s, local
}

// navigate begins the request of a browser for a typed address.
func (s *site) navigate(fields ...string) core.Obstacle {
	return s.begin("", append(fields, "User-Agent: Mozilla/5.0", "Accept: text/html", "Sec-Fetch-Mode: navigate", "Sec-Fetch-Dest: document", "Sec-Fetch-Site: none")...)
}

func failStart(local *core.LocalNode, retry int32) {
	local.Trouble.Store(&core.Trouble{Health: core.Unhealthy, Reason: "exited" + core.OutputMark + "hunter2"})
	local.Retry.Store(retry)
}

func TestBrowserKeepsReloadingOnlyWhileAStartFails(t *testing.T) {
	// lose ends the attempt of a navigation, after the program has changed its state.
	lose := func(s *site, withheld bool, after time.Duration, fault core.Fault, change func()) LocalReply {
		s.navigate()
		if withheld {
			s.x.Withhold()
		}
		change()
		s.now = s.now.Add(after)
		s.x.End(core.StageHead, fault, nil, s.now)
		return s.x.Failed()
	}
	for name, c := range map[string]struct {
		reply   func(s *site, local *core.LocalNode) LocalReply
		reloads bool
	}{
		"backoff": {func(s *site, local *core.LocalNode) LocalReply {
			failStart(local, 60)
			return s.x.Refused(s.navigate())
		}, true},
		"exit while the request waits": {func(s *site, local *core.LocalNode) LocalReply {
			return lose(s, true, time.Second, core.FaultReset, func() { failStart(local, 1) })
		}, true},
		"exit that is not reported yet": {func(s *site, local *core.LocalNode) LocalReply {
			return lose(s, true, time.Second, core.FaultReset, func() { local.Unready.Store(false) })
		}, true},
		"timeout among restarts": {func(s *site, local *core.LocalNode) LocalReply {
			return lose(s, false, time.Minute, core.FaultTimeout, func() { failStart(local, 0) })
		}, true},
		"pool that refuses": {func(s *site, local *core.LocalNode) LocalReply {
			failStart(local, 1)
			s.navigate()
			return s.x.Refused(core.PoolEmpty)
		}, true},
		"owner that has just recovered": {func(s *site, local *core.LocalNode) LocalReply {
			s.navigate()
			s.pool.Nodes[0].Health = core.Unhealthy
			return s.x.Refused(core.OwnerUnreachable)
		}, true},
		"drained pool": {func(s *site, local *core.LocalNode) LocalReply {
			s.navigate()
			return s.x.Refused(core.PoolEmpty)
		}, false},
		"pool without a service": {func(s *site, local *core.LocalNode) LocalReply {
			s.pool.Nodes[0].Live.Local.Store(nil)
			s.navigate()
			s.pool.Nodes[0].Health = core.Unhealthy
			return s.x.Refused(core.PoolEmpty)
		}, false},
		"crash of a running program": {func(s *site, local *core.LocalNode) LocalReply {
			return lose(s, false, time.Second, core.FaultReset, func() {})
		}, false},
		"crash long after the start": {func(s *site, local *core.LocalNode) LocalReply {
			return lose(s, true, earlyExitWait, core.FaultReset, func() {})
		}, false},
		"link": {func(s *site, local *core.LocalNode) LocalReply {
			failStart(local, 1)
			return s.x.Refused(s.navigate("Referer: https://h/"))
		}, false},
		"program": {func(s *site, local *core.LocalNode) LocalReply {
			failStart(local, 1)
			return s.x.Refused(s.begin("", "Accept: text/html"))
		}, false},
	} {
		for errorPage, text := range map[string]string{"": "This service failed to start", "<p>Sorry: {code}": "<p>Sorry: service_unavailable"} {
			s, local := newServiceSite(t)
			s.set().ErrorPage = errorPage
			reply := c.reply(s, local)
			got := string(s.x.AppendReply(nil, reply, s.now))
			if strings.Contains(got, "hunter2") || strings.Contains(got, "Refresh") != c.reloads {
				t.Errorf("%s: the reply is %q, want none of the program's output, and a reload: %t", name, got, c.reloads)
			}
			for _, want := range []string{"HTTP/1.1 503 ", "\r\nRefresh: 5\r\n", "\r\nRetry-After: ", "\r\nCache-Control: no-store\r\n", "no-referrer", text} {
				if c.reloads && !strings.Contains(got, want) {
					t.Errorf("%s: the reply is %q, want it to contain %q", name, got, want)
				}
			}
		}
	}
}

func TestFailedStartPageDoesNotAllocate(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	for _, errorPage := range []string{"", "<p>Sorry: {message}"} {
		s, local := newServiceSite(t)
		s.set().ErrorPage = errorPage
		failStart(local, 1)
		obstacle := s.navigate()
		buf := make([]byte, 0, 4096)
		if allocs := testing.AllocsPerRun(50, func() { s.x.AppendReply(buf, s.x.Refused(obstacle), s.now) }); allocs != 0 {
			t.Errorf("AppendReply with the error page %q allocates %v times, want 0", errorPage, allocs)
		}
	}
}
