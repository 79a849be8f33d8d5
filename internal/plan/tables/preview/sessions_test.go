package preview

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

func TestPreviewTextDescribesSessions(t *testing.T) {
	hold := func(kind core.HoldKind, deadline time.Duration) core.Change {
		return core.SetHold{Node: "a", Hold: core.Hold{Kind: kind, Deadline: deadline}}
	}
	add := core.AddNode{Node: core.Node{ID: "c"}}
	for _, c := range []struct {
		after           string
		change          core.Change
		sessions, moved int
		want            string
	}{
		{"hhh", add, 100, 0, "No session moves. c gets its share of the new sessions."},
		{"hhh", add, 0, 0, "No session moves. c gets its share of the new sessions."},
		{"Wh", core.SetWeight{Node: "a"}, 100, 0, "No session moves."},
		{"dh", hold(core.Draining, 0), 100, 0, "No session moves. a gets no new sessions. 50 sessions (50.0 %) in use stay there until unused for 30m. Open requests finish where they are."},
		{"dh", hold(core.Draining, time.Hour), 0, 0, "No session moves. a gets no new sessions. Its sessions stay until unused for 30m, and for at most 1h. Long connections that are still there after 1h0m0s are closed."},
		{"dh", hold(core.Down, 0), 100, 50, "50 sessions (50.0 %) lose their node. No other key moves. Open requests finish where they are; long connections there are closed."},
	} {
		trial := Draft{Change: c.change, Edits: &core.Edits{}, Before: pool(t, nil, core.Shared, "hh", nil)}
		trial.After = pool(t, trial.Before.Table, core.Shared, c.after, nil)
		if h, ok := c.change.(core.SetHold); ok {
			trial.After.Nodes[0].AdminState = core.AdminStateOf([]core.Hold{h.Hold})
		}
		for _, p := range []*core.PoolView{&trial.Before, &trial.After} {
			p.Settings.Keeps = core.KeepsSessions
			p.Settings.Remember = 30 * time.Minute
			p.Seal()
			for i := range p.Nodes {
				p.Nodes[i].ID = p.Table.Roster[i].ID
			}
		}
		nodes := map[core.KeyHash]core.NodeID{}
		for i := range c.sessions {
			nodes[trial.After.Table.Hash.Sum(fmt.Append(nil, "key", i))] = []core.NodeID{"a", "b"}[i%2]
		}
		trial.Remembered = func(k core.KeyHash) core.NodeID { return nodes[k] }
		p := trial.Compare(func(yield func(core.KeyHash, float64) bool) {
			for k := range nodes {
				yield(k, 1)
			}
		})
		if got := strings.Join(p.Lines, " "); got != c.want || p.Moved.Keys != c.moved || (p.Moved.Share == 0) != (c.moved == 0) {
			t.Errorf("preview of %+v with %d sessions moves %+v, want %d keys; text:\n%s\nwant\n%s", c.change, c.sessions, p.Moved, c.moved, got, c.want)
		}
	}
}
