package lifecycle

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

func TestBacklogTellsAQueueFromParallelWork(t *testing.T) {
	const many, page = 200, 200 * time.Millisecond
	for name, c := range map[string]struct {
		threads int
		rate    float64 // requests a second, at random times
		clients int     // each sends its next request at once
		start   time.Duration
		takes   []time.Duration
		queue   bool
	}{
		"twice the capacity":           {threads: 2, rate: 20, takes: []time.Duration{page}, queue: true},
		"the same, with many threads":  {threads: 32, rate: 320, takes: []time.Duration{page}, queue: true},
		"the same, with quick files":   {threads: 2, rate: 40, takes: []time.Duration{page, time.Millisecond}, queue: true},
		"more clients than threads":    {threads: 2, clients: 10, takes: []time.Duration{page}, queue: true},
		"the same, after a slow start": {threads: 2, clients: 10, start: 5 * time.Second, takes: []time.Duration{page}, queue: true},
		"a third of the capacity":      {threads: 4, rate: 7, takes: []time.Duration{page}},
		"event loop":                   {threads: many, rate: 200, takes: []time.Duration{page}},
		"event loop with quick files":  {threads: many, rate: 50, takes: []time.Duration{page, time.Millisecond}},
		"long polls beside pages":      {threads: many, rate: 10, takes: []time.Duration{25 * time.Second, time.Millisecond, 5 * time.Millisecond}},
		"idle long polls":              {threads: many, clients: 12, takes: []time.Duration{25 * time.Second, time.Millisecond}},
		"two slow exports":             {threads: many, clients: 2, takes: []time.Duration{20 * time.Second}},
	} {
		type call struct {
			began, ends time.Duration
			place       uint16
		}
		var calls []call
		var counts core.LocalRequests
		var b Backlog
		var found time.Duration
		free := slices.Repeat([]time.Duration{c.start}, c.threads) // when each thread is next free
		r := rand.New(rand.NewPCG(1, 2))
		for now := time.Millisecond; now < time.Minute && found == 0; now += time.Millisecond {
			if len(calls) < c.clients || r.Float64() < c.rate/1000 {
				thread := slices.Index(free, slices.Min(free))
				free[thread] = max(free[thread], now) + c.takes[r.IntN(len(c.takes))]
				calls = append(calls, call{now, free[thread], counts.Begin()})
			}
			calls = slices.DeleteFunc(calls, func(c call) bool {
				if c.ends <= now {
					counts.NoteResponse(c.place, now-c.began)
					counts.End()
				}
				return c.ends <= now
			})
			if now > c.start && now%scaleCheckInterval == 0 && b.Step(int64(now), now-c.start, counts.Take()) > 0 {
				found = now - c.start
			}
		}
		if (found > 0) != c.queue || found > 3*time.Second {
			t.Errorf("%s: found a queue after %v (0 is never); want one within 3 s: %v", name, found, c.queue)
		}
	}
}

func TestBacklogCountsOnlyAnUnbrokenRunOfSlowResponses(t *testing.T) {
	type figures = []core.RequestFigures
	const page = 100 * time.Millisecond
	alone := core.RequestFigures{Fastest: page}
	prompt := core.RequestFigures{Fastest: page, Ahead: 3, Pending: 20}
	slow := core.RequestFigures{Fastest: 5 * page, Ahead: 19, Pending: 20}
	noResponse := core.RequestFigures{Pending: 20}
	for name, c := range map[string]struct {
		history figures
		want    int
	}{
		"one thread":                           {figures{alone, slow, slow, slow}, 19},
		"four threads":                         {figures{prompt, slow, slow, slow}, 16},
		"four threads after a slow first page": {figures{slow, prompt, slow, slow, slow}, 16},
		"a short run":                          {figures{alone, slow, slow}, 0},
		"a prompt response in between":         {figures{alone, slow, prompt, slow}, 0},
		"the queue has emptied":                {figures{alone, slow, slow, slow, {Pending: 2}}, 0},
		"only long polls remain":               {figures{alone, slow, slow, slow, noResponse, noResponse, noResponse}, 0},
		"pages have become slow by themselves": {figures{alone, {Fastest: 5 * page}, slow, slow, slow}, 0},
	} {
		var b Backlog
		got := 0
		for i, r := range c.history {
			got = b.Step(int64(time.Hour)+int64(i)*int64(scaleCheckInterval), time.Hour, r)
		}
		if got != c.want {
			t.Errorf("%s: Step() = %d, want %d", name, got, c.want)
		}
	}
}
