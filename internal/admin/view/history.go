package view

import (
	"slices"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/core/mono"
)

const (
	historyStep  = 30 * time.Second
	historySteps = int(time.Hour / historyStep)
)

// history holds a pool's statistics for the last hour. Steps are numbered from the balancer's
// start.
type history struct {
	steps  *[historySteps]step // ring buffer; nil after an hour without requests
	latest int                 // the last step that was written
}

type step struct {
	requests float32
	lowest   uint16 // lowest share of requests that came home, in ten-thousandths
	counted  bool   // whether lowest is set
}

func (h *history) add(uptime time.Duration, requests float64, cameHome *core.CameHome) {
	now := int(uptime / historyStep)
	if now-h.latest >= historySteps {
		h.steps = nil
	}
	if requests == 0 && cameHome == nil {
		return
	}
	if h.steps == nil {
		h.steps = new([historySteps]step)
		h.latest = now
	}
	for h.latest < now {
		h.latest++
		h.steps[h.latest%historySteps] = step{}
	}
	s := &h.steps[now%historySteps]
	s.requests += float32(requests)
	s.lower(cameHome)
}

func (s *step) lower(to *core.CameHome) {
	if to == nil {
		return
	}
	if share := uint16(to.Share*1e4 + 0.5); !s.counted || share < s.lowest {
		s.lowest = share
		s.counted = true
	}
}

// view returns the history in API form. The last step uses the current totals, because it may still
// be too short for a meaningful rate.
func (h *history) view(uptime time.Duration, present *api.Totals) api.History {
	v := noHistory()
	now := int(uptime / historyStep)
	for i := max(now-historySteps+1, 0); i <= now; i++ {
		var s step
		if h.steps != nil && i <= h.latest {
			s = h.steps[i%historySteps]
		}
		rate := roundRate(float64(s.requests) / historyStep.Seconds())
		share := -1.0
		if i == now {
			rate = present.Rate
			s.lower(present.CameHome)
		}
		if s.counted {
			share = float64(s.lowest) / 1e4
		}
		v.CameHome = append(v.CameHome, share)
		v.Rate = append(v.Rate, rate)
		if s.counted && share < v.CameHomeFloor {
			v.CameHomeFloor = 0
		}
	}
	v.RateCeiling = roundUp(max(slices.Max(v.Rate), 1))
	return v
}

// historyStart returns the time of day at which the oldest step of a view began.
func historyStart(started, now time.Time) time.Time {
	expired := max(int(now.Sub(started)/historyStep)-historySteps+1, 0)
	return mono.CurrentOffset().UTC(mono.Of(started.Add(time.Duration(expired) * historyStep))).Truncate(time.Second)
}

// noHistory returns a history without steps.
func noHistory() api.History {
	return api.History{StepSeconds: int(historyStep / time.Second), CameHome: []float64{}, Rate: []float64{}, CameHomeFloor: 0.5, RateCeiling: 1}
}
