package admin

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"roost"
	"roost/internal/admin/api"
)

// rebalanceRoutes registers the routes for pools that move connections to their keys' owners.
func (r *router) rebalanceRoutes() {
	o := r.options
	add(r, http.MethodGet, "/pools/{pool}/rebalance", "rebalance", "How the groups of a pool are placed", o.Status != nil, []int{http.StatusNotFound},
		func(_ context.Context, in *InPool) (*answer[api.PoolMoves], error) { return r.moves(in.Pool) })
	ask := func(verb, summary, description string) {
		add(r, http.MethodPost, "/pools/{pool}/rebalance/"+verb, verb+"-rebalance", summary, o.Status != nil && o.Rebalance != nil,
			[]int{http.StatusNotFound, http.StatusServiceUnavailable},
			func(ctx context.Context, in *InPool) (*answer[api.PoolMoves], error) {
				if err := o.Rebalance(ctx, in.Pool, verb == "stop"); err != nil {
					return nil, failed(err, http.StatusInternalServerError, api.CodeInternal)
				}
				return r.moves(in.Pool)
			}, func(op *huma.Operation, _ *operation) { op.Description = description })
	}
	ask("start", "Rebalance a pool now", "Works on any balancer, and returns before groups have moved. It undoes a stop.")
	ask("stop", "Stop rebalancing a pool", "Works on any balancer. It lasts until a start, or until all balancers have restarted. "+
		"Groups still leave nodes that drain, fail or run out of memory.")
}

func (s *Server) moves(pool roost.PoolID) (*answer[api.PoolMoves], error) {
	p, _, err := s.pool(pool)
	if err != nil {
		return nil, err
	}
	if p.Moves == nil {
		return nil, refuse(http.StatusUnprocessableEntity, api.CodeInvalid, "pool %q moves no connections: that takes owner: available or strict, and moves that are not off", pool)
	}
	return &answer[api.PoolMoves]{api.PoolMoves{Pool: pool, MovesStatus: *p.Moves}}, nil
}
