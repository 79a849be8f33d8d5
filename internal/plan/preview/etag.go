package preview

import (
	"crypto/sha256"
	"fmt"

	"roost"
)

// ETag is the revision, and a digest of tables and unhealthy nodes before and after. Older balancers refuse this form.
//
// In a pool with moves it leaves out what steps change: they come twice a second, and nobody could take back a drain that is under way.
func (t *Trial) ETag() string {
	h := sha256.New()
	for _, p := range []*roost.PoolView{&t.Before, &t.After} {
		if p.Settings.Moves.Rate == 0 {
			h.Write(p.Table.Digest[:])
		} else {
			fmt.Fprintln(h, p.ID, p.Table.Policy, p.Table.Roster, p.Settings.Moves.Rate, t.Stopped)
			for _, page := range p.Table.Pages {
				for _, ex := range page.Exceptions {
					if ex.Cause == roost.Pin {
						fmt.Fprintln(h, ex.Key, ex.Homes)
					}
				}
			}
		}
		for i := range p.Nodes {
			ref := roost.NodeRef(i)
			fmt.Fprintln(h, p.Nodes[i].Duty, p.Nodes[i].Weight > 0, unhealthy(p, ref), p.Liveness.IsDead(ref))
		}
	}
	return fmt.Sprintf(`"%d-%x"`, t.Edits.Rev, h.Sum(nil)[:8])
}
