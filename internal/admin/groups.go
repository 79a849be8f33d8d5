package admin

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/danielgtaylor/huma/v2"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// maxLoginGroups is the number of groups that a login of the web page may list.
const maxLoginGroups = 100

// groupRoutes registers the route that lists the groups of a node.
func (r *router) groupRoutes() {
	o := r.options
	add(r, http.MethodGet, "/pools/{pool}/nodes/{node}/groups", "node-groups", "List the groups of a node", o.Status != nil && o.Groups != nil,
		[]int{http.StatusNotFound, http.StatusServiceUnavailable},
		func(ctx context.Context, in *struct {
			InNode
			Limit int `query:"limit" minimum:"0" doc:"the greatest number of groups to list; 0 lists all" example:"100"`
		}) (*answer[api.NodeGroups], error) {
			return r.nodeGroups(ctx, in.Pool, in.Node, in.Limit)
		}, func(op *huma.Operation, _ *operation) {
			op.Description = "Lists the connected and sleeping groups that the node owns, across all balancers. The setting admin.show_keys selects the keys that " +
				fmt.Sprintf("are shown in full. A login of the web page gets at most %d groups.", maxLoginGroups)
		})
}

func (s *Server) nodeGroups(ctx context.Context, pool core.PoolID, node core.NodeID, limit int) (*answer[api.NodeGroups], error) {
	if _, err := s.moves(pool); err != nil {
		return nil, err
	}
	if _, _, err := s.node(pool, node); err != nil {
		return nil, err
	}
	if login, _ := ctx.Value(sessionKey{}).(*session); login != nil {
		limit = min(cmp.Or(limit, maxLoginGroups), maxLoginGroups)
	}
	release, err := s.awaitGroupsTurn(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	groups, err := s.options.Groups(ctx, pool)
	if err != nil {
		return nil, failed(err, http.StatusServiceUnavailable, core.CodeShuttingDown)
	}
	list := listGroups(groups, node, limit)
	list.Pool = pool
	return &answer[api.NodeGroups]{list}, nil
}

// awaitGroupsTurn lets one request at a time work on a copy of a pool's groups, which may take tens of megabytes.
func (s *Server) awaitGroupsTurn(ctx context.Context) (release func(), err error) {
	select {
	case s.groupsTurn <- struct{}{}:
		return func() { <-s.groupsTurn }, nil
	case <-ctx.Done():
		return nil, failed(ctx.Err(), http.StatusServiceUnavailable, core.CodeShuttingDown)
	}
}

// listGroups counts the groups of a node, and lists the first limit of them, or all if limit is 0.
func listGroups(groups iter.Seq[core.Group], node core.NodeID, limit int) api.NodeGroups {
	list := api.NodeGroups{Node: node}
	trim := func() {
		slices.SortFunc(list.Groups, compareGroups)
		if limit > 0 {
			list.Groups = list.Groups[:min(len(list.Groups), limit)]
		}
	}
	for g := range groups {
		if g.Node != node {
			continue
		}
		list.Add(g)
		key, masked := groupKey(g.GroupName)
		list.Groups = append(list.Groups, api.NodeGroup{Key: key, Masked: masked, Connections: g.Connections, About: g.About, Sleeping: g.Connections == 0})
		if limit > 0 && len(list.Groups)/2 >= limit {
			trim()
		}
	}
	trim()
	list.More = list.GroupCount.Groups() - len(list.Groups)
	return list
}

// compareGroups puts larger groups first, and among equals those whose keys can be used.
func compareGroups(a, b api.NodeGroup) int {
	switch {
	case a.Connections != b.Connections:
		return b.Connections - a.Connections
	case a.Masked == b.Masked:
		return strings.Compare(a.Key, b.Key)
	case a.Masked:
		return 1
	}
	return -1
}

// groupKey returns the display form of a key, as the live view has it for the busiest keys.
func groupKey(n core.GroupName) (key string, masked bool) {
	key = n.Key
	for i := 1; n.Cut && i < utf8.UTFMax && !utf8.ValidString(key); i++ { // drop a truncated final character
		key = key[:len(key)-1]
	}
	switch {
	case key == "" || !utf8.ValidString(key):
		return fmt.Sprintf("#%08x", uint64(n.Hash)>>32), true
	case n.Cut:
		return key + "…", true
	}
	return key, false
}
