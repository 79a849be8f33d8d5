package lifecycle

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

// threadedServer accepts every request at once, so only its response times show a queue.
type threadedServer struct {
	freeAt   []time.Duration // of each thread
	pending  int
	requests core.LocalRequests
	backlog  Backlog
}

type jobClient struct {
	server      *threadedServer
	place       uint16
	began, ends time.Duration
}

// playJobs lets clients send one job after another for an hour, to a service that begins with three instances. It returns the
// number of finished jobs, and the final number of instances.
func playJobs(clients, threads int, job time.Duration) (finished, instances int) {
	var servers []*threadedServer
	for range 3 {
		servers = append(servers, &threadedServer{freeAt: make([]time.Duration, threads)})
	}
	all := make([]jobClient, clients)
	for i := range all {
		all[i].ends = job * time.Duration(i) / time.Duration(clients)
	}
	s := Scale{Want: len(servers)}
	for now := scaleCheckInterval; now < time.Hour; now += scaleCheckInterval {
		for i, c := range all {
			if c.ends > now {
				continue
			}
			if c.server != nil {
				c.server.pending--
				c.server.requests.End()
				c.server.requests.NoteResponse(c.place, now-c.began)
				finished++
			}
			to := slices.MinFunc(servers[:s.Want], func(a, b *threadedServer) int { return a.pending - b.pending })
			to.pending++
			slices.Sort(to.freeAt)
			to.freeAt[0] = max(now, to.freeAt[0]) + job
			all[i] = jobClient{server: to, place: to.requests.Begin(), began: now, ends: to.freeAt[0]}
		}
		if now < job { // not all clients have begun
			continue
		}
		var loads []Load
		for _, server := range servers[:s.Want] {
			r := server.requests.Take()
			loads = append(loads, Load{Ready: true, Requests: r.Pending, Work: r.Work, Long: r.Long, Waiting: server.backlog.Step(int64(now), now, r)})
		}
		s.Step(int64(now), core.Service{Max: len(servers)}, 0, loads)
	}
	return finished, s.Want
}

func TestTrialsKeepTheThroughputOfThreadedServers(t *testing.T) {
	for _, job := range []time.Duration{3 * time.Second, 20 * time.Second, time.Minute} {
		for _, c := range []struct{ clients, threads int }{{5, 4}, {6, 4}, {8, 4}, {10, 4}, {12, 4}, {12, 8}} {
			finished, _ := playJobs(c.clients, c.threads, job)
			if most := c.clients * int(time.Hour/job); finished < most*9/10 {
				t.Errorf("%d clients finished %d of %d jobs of %v with %d threads an instance, want at least 90 %%", c.clients, finished, most, job, c.threads)
			}
		}
	}
}

func TestTrialsLeaveOneInstanceForLongPolls(t *testing.T) {
	for _, poll := range []time.Duration{3 * time.Second, time.Minute} {
		if _, instances := playJobs(10, 20, poll); instances != 1 {
			t.Errorf("polls of %v keep %d instances, want 1", poll, instances)
		}
	}
}
