package top

import (
	"context"
	"fmt"
	"slices"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/core"
	"roost/internal/format/human"
)

// maxNodeGroups is the number of groups on the page of a node.
const maxNodeGroups = 100

// loadGroups returns the call that puts a node's groups on its page. The list is fetched once, because that
// takes a moment in a large pool.
func (s *state) loadGroups(p *page, id core.NodeID) call {
	groups := []line{dim.of("Listing its groups…")}
	p.content = func(s *state) []line {
		n := s.findNode(id)
		if n == nil {
			return s.nodeDetails(id)
		}
		load := plain.of(fmt.Sprintf("%s; its share is %s", human.Count(n.Open, "connection"), human.Count(n.Share, "connection")))
		return slices.Concat(s.nodeState(n), []line{load, ownTraffic(n), nil}, groups)
	}
	pool := s.view.Pool
	return func(ctx context.Context, c *client.Client) update {
		list, err := c.NodeGroups(ctx, pool, id, maxNodeGroups)
		return func(*state) call {
			if err != nil {
				groups = []line{warn.of("Failed to list its groups: " + err.Error())}
			} else {
				groups = groupLines(list)
			}
			return nil
		}
	}
}

func groupLines(list *api.NodeGroups) []line {
	if len(list.Groups) == 0 {
		return []line{dim.of("It has no groups.")}
	}
	lines := []line{dim.of(fmt.Sprintf("%s: %s connected, %s sleeping",
		human.Count(list.GroupCount.Groups(), "group"), human.Thousands(list.Connected), human.Thousands(list.Sleeping)))}
	for _, g := range list.Groups {
		size := plain.of(when(g.About, "~") + human.Thousands(g.Connections))
		if g.Sleeping {
			size = dim.of("sleeping")
		}
		lines = append(lines, join(size.right(10), gap(2), plain.of(short(g.Key))))
	}
	if list.More > 0 {
		lines = append(lines, dim.of(fmt.Sprintf("and %s more; 'roost nodes groups' lists all", human.Thousands(list.More))))
	}
	return lines
}
