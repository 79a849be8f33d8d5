package cli

import (
	"context"
	"log/slog"
	"time"

	"roost/internal/store"
	"roost/internal/store/sqlstore"
)

// openTable opens fnlb's table of nodes. With wait a database that is not up yet, as when both are started together, is waited for. The
// table is nil when ctx ended first.
func openTable(ctx context.Context, db string, wait bool, log *slog.Logger) (*sqlstore.LbNodes, error) {
	const tellEvery = time.Minute
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for told := (time.Time{}); ; {
		table, err := sqlstore.OpenLbNodes(ctx, db)
		if !wait || !store.IsAway(err) {
			return table, err
		}
		if now := time.Now(); now.Sub(told) >= tellEvery {
			told = now
			log.Warn("waiting for the database of nodes; no traffic is taken until it is there", "error", err)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil, nil
		}
	}
}
