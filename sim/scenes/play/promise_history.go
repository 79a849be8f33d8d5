package play

import "slices"

// These times are those of the manual.
const (
	harmlessSilence = 3  // moves no session
	harmlessErrors  = 5  // likewise, if only this node fails
	harmlessFailure = 25 // moves neither sessions nor rooms
	relapseWithin   = 15 // failures with shorter gaps are one
)

// unnoticedGap is TCP's pause between two attempts to connect. A shorter gap in a silence may let no packet through.
const unnoticedGap = 1

// history is what an observer has seen of a node.
type history struct {
	silentFor  float64 // without a response to checks, while another node was reachable
	silentAt   float64
	unwellFrom float64 // start of its latest failure of any kind, including relapses
	unwellAt   float64
	passedAt   float64 // when it would last have passed a check
	queuedAt   float64 // when its queue last made it several times slower
	tooSlowAt  float64 // when its queue last made it miss a check
	answeredAt float64
	abandoned  bool // a client has given up on it since

	// The last time at which the manual let it lose its sessions or rooms, or 0.
	forfeitedAt float64
}

func (o *observer) historyOf(n *node) *history {
	if o.histories[n] == nil {
		o.histories[n] = &history{}
	}
	return o.histories[n]
}

func (n *node) isReachable() bool { return n.silent == 0 && n.listens() }

// isSound reports whether a node would serve a call, however slowly.
func (n *node) isSound() bool {
	return n.isReachable() && n.flapping == 0 && n.process.hung == 0 && n.process.failing < 0.01
}

func (h *history) update(w *world, n *node) {
	hasOther := slices.ContainsFunc(w.listed, func(o *node) bool { return o != n && o.isReachable() })
	if n.silent > 0 {
		h.silentAt = w.now
	}
	staysSilent := n.silent > 0 || w.check(n) == checkHangs || (h.silentFor > 0 && w.now-h.silentAt <= unnoticedGap)
	if !staysSilent {
		h.silentFor = 0
	} else if hasOther {
		h.silentFor += sampleEvery
	}
	if w.check(n) == checkPasses {
		h.passedAt = w.now
	}
	if n.isSound() && w.check(n) == checkHangs {
		h.tooSlowAt = w.now
	}
	if n.listens() && len(n.process.waiting) > 2*w.Scene.Workers {
		h.queuedAt = w.now
	}
	answersNobody := h.abandoned && w.now-h.answeredAt > harmlessSilence
	if n.isSound() && w.check(n) == checkPasses && !n.leaving && !answersNobody {
		return
	}
	if w.now-h.unwellAt > relapseWithin {
		h.unwellFrom = w.now
	}
	h.unwellAt = w.now
	hasFailedLong := hasOther && w.now-h.unwellFrom > harmlessFailure
	hasErrors := n.listens() && n.process.failing > 0.01 && w.now-h.unwellFrom >= harmlessErrors-sampleEvery
	silenceCounts := h.silentFor >= harmlessSilence && w.now-h.silentAt < unnoticedGap
	losesSessions := silenceCounts || hasErrors || w.check(n) == checkRefused
	if n.leaving || hasFailedLong || (losesSessions && !w.Scene.HasOwners()) {
		h.forfeitedAt = w.now
	}
}

func (h *history) noteTry(t *try) {
	if t.succeeded {
		h.answeredAt = t.endedAt
	}
	h.abandoned = t.status == statusLeft
}
