package client

import (
	"context"
	"errors"
	"net/http"
	"strconv"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// NodeGroups returns up to limit groups of a node, or all if limit is 0.
func (c *Client) NodeGroups(ctx context.Context, pool core.PoolID, node core.NodeID, limit int) (*api.NodeGroups, error) {
	return get[api.NodeGroups](ctx, c, nodePath(pool, node)+"/groups?limit="+strconv.Itoa(limit))
}

// PreviewRebalance returns the state of a pool with the preview of a rebalance, and changes nothing.
func (c *Client) PreviewRebalance(ctx context.Context, pool core.PoolID) (*api.StartedRebalance, error) {
	var r api.StartedRebalance
	if err := c.call(ctx, slowTimeout, http.MethodPost, poolPath(pool)+"/rebalance/start?dry_run=true", nil, &r); err != nil {
		return nil, err
	}
	if r.Preview == nil {
		return nil, errors.New("the balancer returned no preview; check with 'roost rebalance' whether it started one")
	}
	return &r, nil
}
