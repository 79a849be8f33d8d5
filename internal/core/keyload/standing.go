package keyload

import "math"

// Standing describes the responses to a key's current requests. A key that only waits has as many
// requests in flight as a popular one, so a key must earn more nodes by good responses.
type Standing uint8

const (
	Unproven Standing = iota // no response yet; [Durations] may know the key from earlier requests
	Answered                 // a good response since the last sample
	Expected                 // the key has waited no longer than is usual for it
	Presumed                 // the key has had no response for longer than a start takes, but other keys take as long
	Overdue                  // the key has waited longer than is usual for it, or has never had a good response
	Failing                  // a request has failed, and no response was expected
	// Recovering follows Overdue or Failing after a good response, for a third of the time that the key has waited.
	// The requests that have piled up can then end before they count as load.
	Recovering
)

// Answered records a good response to a request that is still counted.
func (c *Counter) Answered(tag Tag) {
	for {
		w := c.load()
		next := w.with(Answered)
		if w.standing() >= Overdue {
			next = w.with(Recovering)
		}
		alone := w.size() <= 1 // the counter is about to be freed
		if alone || w.tag() != tag || w == next || c.replace(w, next) {
			return
		}
	}
}

// Failed records that a request has failed.
func (c *Counter) Failed(tag Tag) {
	for {
		w := c.load()
		isUnsettled := w.standing() == Unproven || w.standing() == Presumed || w.standing() == Overdue
		if w.tag() != tag || !isUnsettled || c.replace(w, w.with(Failing)) {
			return
		}
	}
}

// updateStanding advances the standing of the key in c, whose value was w. If a request changes c
// meanwhile, the next sample repeats the step.
func (h *history) updateStanding(c *Counter, w word, d *Durations) Standing {
	next := w.standing()
	h.proven = h.proven || next == Answered || next == Recovering
	switch {
	case next == Recovering && h.waited > 3:
		h.waited = min(h.waited, uint16(3*maxRecovery)) - 3
	case next == Recovering:
		h.waited = 0
		next = Expected
	case next == Answered:
		h.waited = 0
		h.earned = h.mean
		next = Expected
	case w.inFlight() > 0:
		h.waited = min(h.waited, math.MaxUint16-1) + 1
		if next < Failing {
			next = h.whileWaiting(next, w.tag(), d)
		}
	}
	if next != w.standing() {
		c.replace(w, w.with(next))
	}
	return next
}

// whileWaiting returns the next standing of a key that has no new response.
func (h *history) whileWaiting(now Standing, tag Tag, d *Durations) Standing {
	waited := int(h.waited)
	switch known := h.proven || d.Has(tag); {
	case known && waited <= d.patience(tag):
		return max(now, Expected)
	case !known && waited > startTime && waited < 1<<d.longest.Load():
		return Presumed
	}
	return Overdue
}
