package peers

import (
	"context"
	"time"

	"roost/internal/plan/control"
)

// checkSeedsEvery is the interval of checkSeeds. Each seed may cost a DNS query.
const checkSeedsEvery = 500 * time.Millisecond

// checkSeeds reports the seeds that do not respond to the control loop, for as long as that waits for pins.
func (p *Peers) checkSeeds(ctx context.Context) {
	tick := time.NewTicker(checkSeedsEvery)
	defer tick.Stop()
	for {
		if waits, err := p.control.LacksPins(ctx); !waits || err != nil {
			return
		}
		var silentSources []string
		for _, s := range p.Seeds() { // first, so that MissingSeeds has the addresses of the other sources
			if s.Answered == nil {
				silentSources = append(silentSources, s.Source)
			}
		}
		missing, members := p.Cluster().MissingSeeds(ctx)
		p.handle(ctx, control.SeedsChecked{Missing: append(silentSources, missing...), Members: members})
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}
