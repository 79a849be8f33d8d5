package preview

import (
	"crypto/sha256"
	"fmt"

	"roost/internal/core"
)

// ETag returns the revision together with a digest of the tables and unhealthy nodes before and
// after the change.
//
// In a pool with moves, the digest omits the parts of the table that steps change. Steps occur
// twice a second, so an operator could otherwise never cancel a drain in progress.
func (t *Draft) ETag() string {
	h := sha256.New()
	for _, p := range []*core.PoolView{&t.Before, &t.After} {
		if p.Settings.Moves.Rate == 0 {
			h.Write(p.Table.Digest[:])
		} else {
			fmt.Fprintln(h, p.ID, p.Table.Policy, p.Table.Roster, p.Settings.Moves.Rate, t.Stopped)
			for _, page := range p.Table.Pages {
				for _, ex := range page.Exceptions {
					if ex.Cause == core.Pin {
						fmt.Fprintln(h, ex.Key, ex.Homes)
					}
				}
			}
		}
		for i := range p.Nodes {
			ref := core.NodeRef(i)
			fmt.Fprintln(h, p.Nodes[i].AdminState, p.Nodes[i].EffectiveWeight > 0, unhealthy(p, ref), p.Liveness.IsDead(ref))
		}
	}
	return fmt.Sprintf(`"%d-%x"`, t.Edits.Rev, h.Sum(nil)[:8])
}
