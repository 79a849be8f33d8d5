package serve

import (
	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/plan/edits/intent"
)

// checkLoop rejects a change that adds a node which would send requests in a circle through this
// balancer's listeners. next holds the edits after the change.
func (b *Balancer) checkLoop(c core.Change, next *core.Edits) error {
	add, ok := c.(core.AddNode)
	if !ok {
		return nil
	}
	cfg := b.copyConfig()
	cfg.Pools, _ = intent.Merge(cfg, next, nil, nil)
	if err := config.CheckLoop(cfg, add.Pool, add.Node.ID); err != nil {
		return &core.ChangeError{Code: core.CodeBadChange, Text: err.Error()}
	}
	return nil
}
