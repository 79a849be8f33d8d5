// Package inplace decides whether a file that was rewritten in place may apply without an operator's reload.
//
// With "generate > roost.yaml && roost reload", the generator may fail midway, and its part is often valid. Such a file waits
// if it might lift a restriction, or if it has lost its end.
//
// [Lifted] compares only loaded settings. Each restriction in use must remain, at least as strict and for at least the same
// requests, and nothing new may lead around it. Where the comparison cannot show that, the file waits.
//
// [IsCutOff] is a guess that protects nodes and routes. No restriction depends on it.
package inplace

import (
	"cmp"

	"roost/internal/core"
)

// Verdict gives the reason why a file must wait. The zero value lets it apply.
type Verdict struct {
	Lifts  string // the result of Lifted
	CutOff bool   // the file has lost its end
}

// Judge compares the configuration in use with the one from its rewritten file, and the texts of the two. now is nil if
// the new text is invalid.
func Judge(was, now *core.Config, wasText, nowText []byte) Verdict {
	if now == nil {
		return Verdict{CutOff: hasLostLastSection(wasText, nowText) || IsCutOff(wasText, nowText)}
	}
	hasLostLines := IsCutOff(wasText, nowText) && !revokesLastClients(was, now, lastSection(wasText))
	return Verdict{Lifts: Lifted(was, now), CutOff: hasLostLines || hasLostLastSection(wasText, nowText) || hasLostLastRoutes(was, now)}
}

// Lifted names the first restriction of was that now might lift, as in "the allow list of route app". It returns "" if there is none.
func Lifted(was, now *core.Config) string {
	c := newComparison(was, now)
	for i := range now.Listeners {
		if lifted := c.listener(&now.Listeners[i]); lifted != "" {
			return lifted
		}
	}
	return cmp.Or(c.announced(), liftedOfPools(was.Pools, now.Pools), liftedOfAdmin(&was.Admin, &now.Admin))
}
