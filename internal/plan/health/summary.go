package health

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Summary describes an unhealthy node to the process that replaces this one. The next release reads its JSON.
type Summary struct {
	Reason       string        `json:"reason"`
	Age          time.Duration `json:"age"`
	EjectionLeft time.Duration `json:"ejection_left"`
	Ejections    int           `json:"ejections"`
	Passes       int           `json:"passes"`
	Failures     int           `json:"failures"`
}

// Summarize describes a node that is unhealthy.
func (n *Node) Summarize(now mono.Time) Summary {
	return Summary{Reason: n.Reason, Age: now.Sub(n.Since), EjectionLeft: max(n.ejectedUntil.Sub(now), 0), Ejections: int(n.ejections),
		Passes: n.passes, Failures: n.failures}
}

// Restore returns the node that s describes.
func (s *Summary) Restore(now mono.Time) Node {
	return Node{State: core.Unhealthy, Reason: s.Reason, Since: now.Add(-s.Age), ejectedUntil: now.Add(s.EjectionLeft), ejections: int8(s.Ejections),
		passes: s.Passes, failures: s.Failures}
}
