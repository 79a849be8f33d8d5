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

type jobs struct {
	instances, threads, clients int
	firstClients                int // replaces clients for the time first
	first                       time.Duration
	inBatches                   bool // the clients wait for each other
}

// playJobs lets clients send one job after another for an hour, to a service that begins with all its instances. It returns the
// number of finished jobs, and the final number of instances.
func playJobs(c jobs, job time.Duration) (finished, instances int) {
	clients := max(c.clients, c.firstClients)
	var servers []*threadedServer
	for range c.instances {
		servers = append(servers, &threadedServer{freeAt: make([]time.Duration, c.threads)})
	}
	all := make([]jobClient, clients)
	for i := range all {
		if !c.inBatches {
			all[i].ends = job * time.Duration(i) / time.Duration(clients)
		}
	}
	s := Scale{Want: len(servers)}
	for now := scaleCheckInterval; now < time.Hour; now += scaleCheckInterval {
		active := c.clients
		if now < c.first {
			active = c.firstClients
		}
		if c.inBatches && slices.ContainsFunc(all, func(c jobClient) bool { return c.server != nil }) {
			active = 0
		}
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
			if i >= active {
				all[i] = jobClient{}
				continue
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
		for _, c := range []jobs{
			{instances: 3, threads: 4, clients: 5},
			{instances: 3, threads: 4, clients: 6},
			{instances: 3, threads: 4, clients: 8},
			{instances: 3, threads: 4, clients: 10},
			{instances: 3, threads: 4, clients: 12},
			{instances: 3, threads: 8, clients: 12},
			{instances: 2, threads: 4, clients: 6, firstClients: 18, first: 20 * time.Second},
			{instances: 2, threads: 4, clients: 6, firstClients: 22, first: 30 * time.Second},
			{instances: 3, threads: 4, clients: 8, firstClients: 4, first: 3 * time.Minute},
		} {
			finished, _ := playJobs(c, job)
			if most := c.clients * int(time.Hour/job); finished < most*9/10 {
				t.Errorf("%+v: %d of %d jobs of %v have finished, want at least 90 %%", c, finished, most, job)
			}
		}
	}
}

func TestTrialsKeepTheThroughputOfBatches(t *testing.T) {
	for _, job := range []time.Duration{3 * time.Second, 12 * time.Second, 22 * time.Second, time.Minute} {
		for _, instances := range []int{2, 3, 4} {
			for _, threads := range []int{1, 2, 4} {
				c := jobs{instances: instances, threads: threads, clients: instances * threads, inBatches: true}
				finished, _ := playJobs(c, job)
				if most := c.clients * int(time.Hour/(job+scaleCheckInterval)); finished < most*9/10 {
					t.Errorf("%+v: %d of %d jobs of %v have finished, want at least 90 %%", c, finished, most, job)
				}
			}
		}
	}
}

// Only one job is queued, but its whole batch waits for it.
func TestTrialsKeepTheThroughputOfBatchesThatJustOverflow(t *testing.T) {
	for _, job := range []time.Duration{4 * time.Second, 22 * time.Second, time.Minute} {
		for _, instances := range []int{2, 3} {
			for _, threads := range []int{10, 32, 200} {
				c := jobs{instances: instances, threads: threads, clients: (instances-1)*threads + 1, inBatches: true}
				finished, _ := playJobs(c, job)
				if most := c.clients * int(time.Hour/(job+scaleCheckInterval)); finished < most*9/10 {
					t.Errorf("%+v: %d of %d jobs of %v have finished, want at least 90 %%", c, finished, most, job)
				}
			}
		}
	}
}

func TestInstancesLeaveWhenJobsEndDuringThePauseOfTrials(t *testing.T) {
	c := jobs{instances: 4, threads: 1, firstClients: 4, first: time.Hour - 90*time.Second, inBatches: true}
	if _, instances := playJobs(c, 20*time.Second); instances != 1 {
		t.Errorf("%d instances remain 90 s after the last batch, want 1", instances)
	}
}

func TestTrialsLeaveOneInstanceForLongPolls(t *testing.T) {
	for _, poll := range []time.Duration{3 * time.Second, time.Minute} {
		if _, instances := playJobs(jobs{instances: 3, threads: 20, clients: 10}, poll); instances != 1 {
			t.Errorf("polls of %v keep %d instances, want 1", poll, instances)
		}
	}
}

func TestTrialOutlastsThePauseBetweenBatches(t *testing.T) {
	var s Scale
	oneJob := Load{Ready: true, Requests: 1, Long: longPollLoad.Long}
	untilChange(&s, core.Service{Max: 2}, oneJob, oneJob)
	s.Step(s.Next, core.Service{Max: 2}, 0, []Load{idleLoad})
	slowed := Load{Ready: true, Requests: 2, Long: core.ResponseTimes{Shortest: 6 * time.Second, Longest: 6 * time.Second}}
	s.Step(s.Next, core.Service{Max: 2}, 0, []Load{slowed})
	if took := untilChange(&s, core.Service{Max: 2}, idleLoad); took > trialPeriod || s.Want != 2 {
		t.Errorf("Want = %d after %v, want 2 within %v", s.Want, took, trialPeriod)
	}
}

// loadOf returns the load of an instance that has just responded after these times.
func loadOf(times ...time.Duration) Load {
	var requests core.LocalRequests
	for _, took := range times {
		requests.NoteResponse(1, took)
	}
	return Load{Ready: true, Requests: 5, Long: requests.Take().Long}
}

func TestNoTrialAmongRequestsOfMixedLengths(t *testing.T) {
	const job, poll = 4 * time.Second, 10 * time.Second
	for name, all := range map[string][]Load{
		"a poll among jobs": {loadOf(job, poll, job), idleLoad},
		"a job among polls": {loadOf(poll, job, poll), idleLoad},
		"on two instances":  {loadOf(poll), loadOf(job)},
	} {
		var s Scale
		if untilChange(&s, core.Service{Max: 2}, all...); s.Want != 2 {
			t.Errorf("%s: Want = %d, want 2", name, s.Want)
		}
	}
}

func TestFailedTrialEndsWithTheInstancesThatItBeganWith(t *testing.T) {
	for name, failure := range map[string]Load{"longer request": loadOf(8 * time.Second), "queue": queuedLoad} {
		var s Scale
		untilChange(&s, core.Service{Max: 16}, slices.Repeat([]Load{longPollLoad}, 9)...)
		tried := s.Want
		untilChange(&s, core.Service{Max: 16}, slices.Repeat([]Load{failure}, tried)...)
		if tried != 8 || s.Want != 9 {
			t.Errorf("%s: 9 instances became %d and then %d, want 8 and then 9", name, tried, s.Want)
		}
	}
}
