package view

import (
	"time"

	"roost"
	"roost/internal/admin/api"
)

const (
	historyStep  = 30 * time.Second
	historySteps = int(time.Hour / historyStep)
)

// history is the last hour of a pool. Steps are numbered from the start of the balancer.
type history struct {
	steps  *[historySteps]step // a ring; nil after an hour without requests
	latest int                 // the last step that was written
}

type step struct {
	requests float32
	lowest   uint16 // share that came home, in ten thousandths
	counted  bool   // there is one
}

func (h *history) add(uptime time.Duration, requests float64, cameHome *roost.CameHome) {
	now := int(uptime / historyStep)
	if now-h.latest >= historySteps {
		h.steps = nil
	}
	if requests == 0 && cameHome == nil {
		return
	}
	if h.steps == nil {
		h.steps, h.latest = new([historySteps]step), now
	}
	for h.latest < now {
		h.latest++
		h.steps[h.latest%historySteps] = step{}
	}
	s := &h.steps[now%historySteps]
	s.requests += float32(requests)
	s.lower(cameHome)
}

func (s *step) lower(to *roost.CameHome) {
	if to == nil {
		return
	}
	if share := uint16(to.Share*1e4 + 0.5); !s.counted || share < s.lowest {
		s.lowest, s.counted = share, true
	}
}

// view ends with the present totals, since the step under way may be too short for a rate of its own.
func (h *history) view(uptime time.Duration, present *api.Totals) api.History {
	v, now := api.History{StepSeconds: int(historyStep / time.Second)}, int(uptime/historyStep)
	for i := max(now-historySteps+1, 0); i <= now; i++ {
		var s step
		if h.steps != nil && i <= h.latest {
			s = h.steps[i%historySteps]
		}
		rate, share := roundRate(float64(s.requests)/historyStep.Seconds()), -1.0
		if i == now {
			rate = present.Rate
			s.lower(present.CameHome)
		}
		if s.counted {
			share = float64(s.lowest) / 1e4
		}
		v.CameHome, v.Rate = append(v.CameHome, share), append(v.Rate, rate)
	}
	return v
}
