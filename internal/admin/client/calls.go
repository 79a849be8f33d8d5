package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"roost"
	"roost/internal/admin/api"
)

// Status is what the balancer says of itself.
func (c *Client) Status(ctx context.Context) (*roost.Status, error) {
	s, err := get[roost.Status](ctx, c, "/status")
	if err != nil {
		return nil, err
	}
	for i := range s.Pools {
		completeNodes(s.Pools[i].Nodes)
	}
	return s, nil
}

// Pools are all pools with their nodes.
func (c *Client) Pools(ctx context.Context) ([]roost.PoolStatus, error) {
	s, err := c.Status(ctx)
	if err != nil {
		return nil, err
	}
	return s.Pools, nil
}

// Pool is one pool with its nodes.
func (c *Client) Pool(ctx context.Context, pool roost.PoolID) (*roost.PoolStatus, error) {
	p, err := get[roost.PoolStatus](ctx, c, poolPath(pool))
	if err != nil {
		return nil, err
	}
	completeNodes(p.Nodes)
	return p, nil
}

// Node is one node of a pool.
func (c *Client) Node(ctx context.Context, pool roost.PoolID, node roost.NodeID) (*roost.NodeStatus, error) {
	n, err := get[roost.NodeStatus](ctx, c, nodePath(pool, node))
	if err != nil {
		return nil, err
	}
	completeNode(n)
	return n, nil
}

func completeNodes(nodes []roost.NodeStatus) {
	for i := range nodes {
		completeNode(&nodes[i])
	}
}

// completeNode adds health and admin state, for which older balancers send only verdict and duty.
func completeNode(n *roost.NodeStatus) {
	n.Health, n.AdminState = cmp.Or(n.Health, roost.HealthOf(n.Verdict)), cmp.Or(n.AdminState, n.Duty)
}

// AddNode lists a node in a pool.
func (c *Client) AddNode(ctx context.Context, pool roost.PoolID, n api.Node) (*api.Changed, error) {
	return c.change(ctx, http.MethodPost, poolPath(pool)+"/nodes", n)
}

// RemoveNode takes back an AddNode.
func (c *Client) RemoveNode(ctx context.Context, pool roost.PoolID, node roost.NodeID) (*api.Changed, error) {
	return c.change(ctx, http.MethodDelete, nodePath(pool, node), nil)
}

// SetWeight weighs a node; nil takes the wish back.
func (c *Client) SetWeight(ctx context.Context, pool roost.PoolID, node roost.NodeID, weight *float64) (*api.Changed, error) {
	return c.change(ctx, http.MethodPatch, nodePath(pool, node), api.Weight{Weight: weight})
}

// Drain gives a node nothing new. In a pool with moves its groups move away.
func (c *Client) Drain(ctx context.Context, pool roost.PoolID, node roost.NodeID, h api.Hold) (*api.Changed, error) {
	return c.change(ctx, http.MethodPost, nodePath(pool, node)+"/drain", h)
}

// Down gives a node nothing and ends the connections that are open there.
func (c *Client) Down(ctx context.Context, pool roost.PoolID, node roost.NodeID, h api.Hold) (*api.Changed, error) {
	return c.change(ctx, http.MethodPost, nodePath(pool, node)+"/down", h)
}

// Undrain takes back a Drain or Down.
func (c *Client) Undrain(ctx context.Context, pool roost.PoolID, node roost.NodeID) (*api.Changed, error) {
	return c.change(ctx, http.MethodPost, nodePath(pool, node)+"/undrain", nil)
}

// SetHomes sets how many homes a key of the pool has; nil takes the wish back.
func (c *Client) SetHomes(ctx context.Context, pool roost.PoolID, homes *uint8) (*api.Changed, error) {
	return c.change(ctx, http.MethodPatch, poolPath(pool), api.Homes{Homes: homes})
}

// Moves is how the groups of a pool are placed.
func (c *Client) Moves(ctx context.Context, pool roost.PoolID) (*api.PoolMoves, error) {
	return get[api.PoolMoves](ctx, c, poolPath(pool)+"/rebalance")
}

// Rebalance has the balancers "start" or "stop" to even out a pool.
func (c *Client) Rebalance(ctx context.Context, pool roost.PoolID, verb string) (*api.PoolMoves, error) {
	var m api.PoolMoves
	return &m, c.call(ctx, callTimeout, http.MethodPost, poolPath(pool)+"/rebalance/"+verb, nil, &m)
}

// Where says where a key lives.
func (c *Client) Where(ctx context.Context, pool roost.PoolID, key string) (*api.Key, error) {
	return get[api.Key](ctx, c, poolPath(pool)+"/keys/where?key="+url.QueryEscape(key))
}

// Pins are the keys of a pool that were placed by hand.
func (c *Client) Pins(ctx context.Context, pool roost.PoolID) ([]api.Pin, error) {
	pins, err := get[[]api.Pin](ctx, c, poolPath(pool)+"/pins")
	if err != nil {
		return nil, err
	}
	return *pins, nil
}

// SetPin places a key by hand.
func (c *Client) SetPin(ctx context.Context, pool roost.PoolID, p api.Pin) (*api.Changed, error) {
	if err := checkUTF8("key", p.Key); err != nil {
		return nil, err
	}
	return c.change(ctx, http.MethodPut, poolPath(pool)+"/pins", p)
}

// RemovePin takes back a SetPin.
func (c *Client) RemovePin(ctx context.Context, pool roost.PoolID, key string) (*api.Changed, error) {
	return c.change(ctx, http.MethodDelete, poolPath(pool)+"/pins?key="+url.QueryEscape(key), nil)
}

// Table is a pool's table, with the homes of every slot when rows is set.
func (c *Client) Table(ctx context.Context, pool roost.PoolID, rows bool) (*api.Table, error) {
	if rows {
		return get[api.Table](ctx, c, poolPath(pool)+"/table?rows=true")
	}
	return get[api.Table](ctx, c, poolPath(pool)+"/table")
}

// Members is the cluster as the balancer sees it.
func (c *Client) Members(ctx context.Context) (*roost.MembersStatus, error) {
	return get[roost.MembersStatus](ctx, c, "/members")
}

// Join looks for other balancers at addresses.
func (c *Client) Join(ctx context.Context, addresses []string) (*api.Joined, error) {
	var j api.Joined
	return &j, c.call(ctx, callTimeout, http.MethodPost, "/members", api.Join{Addresses: addresses}, &j)
}

// Forget strikes off a member that will not return.
func (c *Client) Forget(ctx context.Context, member roost.MemberID) (*roost.MembersStatus, error) {
	var s roost.MembersStatus
	return &s, c.call(ctx, callTimeout, http.MethodDelete, "/members/"+url.PathEscape(string(member)), nil, &s)
}

// Leave begins the balancer's end, and has the others forget it.
func (c *Client) Leave(ctx context.Context) (*roost.MembersStatus, error) {
	var s roost.MembersStatus
	return &s, c.call(ctx, callTimeout, http.MethodPost, "/leave", nil, &s)
}

// Mend has others take changes that they refuse because a clock was far ahead when they were made.
func (c *Client) Mend(ctx context.Context) (*api.Mended, error) {
	var m api.Mended
	return &m, c.call(ctx, callTimeout, http.MethodPost, "/store/mend", nil, &m)
}

// Keyring returns the fingerprints of the keys that members encrypt with.
func (c *Client) Keyring(ctx context.Context) (*api.Keyring, error) {
	return get[api.Keyring](ctx, c, "/keyring")
}

// ChangeKeyring adds, uses or removes a key on all members.
func (c *Client) ChangeKeyring(ctx context.Context, change api.KeyChange) (*api.Keyring, error) {
	var k api.Keyring
	return &k, c.call(ctx, callTimeout, http.MethodPatch, "/keyring", change, &k)
}

// Services are those on the balancer's host.
func (c *Client) Services(ctx context.Context) ([]roost.ServiceStatus, error) {
	all, err := get[[]roost.ServiceStatus](ctx, c, "/services")
	if err != nil {
		return nil, err
	}
	return *all, nil
}

// Service is one of them.
func (c *Client) Service(ctx context.Context, id roost.ServiceID) (*roost.ServiceStatus, error) {
	return get[roost.ServiceStatus](ctx, c, servicePath(id))
}

// AskService wants a service to wake, sleep, stop or restart, and returns what it does next.
func (c *Client) AskService(ctx context.Context, id roost.ServiceID, what string) (*roost.ServiceStatus, error) {
	var s roost.ServiceStatus
	return &s, c.call(ctx, callTimeout, http.MethodPost, servicePath(id)+"/"+what, nil, &s)
}

// ServiceLogs copies the last lines of what a service's programs wrote, and with follow what they write from then on, until ctx ends.
func (c *Client) ServiceLogs(ctx context.Context, id roost.ServiceID, lines int, follow bool, to io.Writer) error {
	path := fmt.Sprintf("%s/logs?lines=%d&follow=%t", servicePath(id), lines, follow)
	resp, err := c.send(ctx, http.MethodGet, path, nil, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	out := &output{to: to}
	if _, err = io.Copy(out, resp.Body); err != nil && out.err == nil {
		return c.transportError(ctx, http.MethodGet, path, err)
	}
	return out.err
}

// output keeps an error of writing apart from one of reading.
type output struct {
	to  io.Writer
	err error
}

func (o *output) Write(b []byte) (n int, err error) {
	n, o.err = o.to.Write(b)
	return n, o.err
}

// Config is the configuration in use.
func (c *Client) Config(ctx context.Context) (*api.Config, error) {
	return get[api.Config](ctx, c, "/config")
}

// Reload reads the configuration again, or only says what that would change. A configuration with mistakes is an answer,
// not an error.
func (c *Client) Reload(ctx context.Context, dry bool) (*api.Reload, error) {
	path := "/reload"
	if dry || c.dryRun {
		path += "?dry_run=true"
	}
	var r api.Reload
	return &r, c.call(ctx, slowTimeout, http.MethodPost, path, nil, &r)
}

// Explain says where a request would go, and why.
func (c *Client) Explain(ctx context.Context, q api.Request) (*api.Explanation, error) {
	for _, text := range slices.Concat([]string{q.URL}, q.Fields, q.Given) {
		if err := checkUTF8("request", text); err != nil {
			return nil, err
		}
	}
	var e api.Explanation
	err := c.call(ctx, callTimeout, http.MethodPost, "/explain", q, &e)
	for i := range e.Candidates { // as completeNode
		n := &e.Candidates[i]
		n.Health, n.AdminState = cmp.Or(n.Health, roost.HealthOf(n.Verdict)), cmp.Or(n.AdminState, n.Duty)
	}
	return &e, err
}

// Upgrade starts the program's new binary and gives it the listeners.
func (c *Client) Upgrade(ctx context.Context) (*api.Upgrade, error) {
	var u api.Upgrade
	return &u, c.call(ctx, slowTimeout, http.MethodPost, "/upgrade", nil, &u)
}

func get[T any](ctx context.Context, c *Client, path string) (*T, error) {
	var t T
	if err := c.call(ctx, callTimeout, http.MethodGet, path, nil, &t); err != nil {
		return nil, err
	}
	return &t, nil
}

func (c *Client) change(ctx context.Context, method, path string, body any) (*api.Changed, error) {
	header := http.Header{}
	if c.etag != "" {
		header.Set("If-Match", c.etag)
	}
	if c.dryRun { // in the query, where older balancers refuse what they do not know. They would ignore a header field
		separator := "?"
		if strings.Contains(path, "?") {
			separator = "&"
		}
		path += separator + "dry_run=true"
	}
	var a api.Changed
	if err := c.callWith(ctx, callTimeout, method, path, header, body, &a); err != nil {
		if p, ok := errors.AsType[*Problem](err); ok && c.dryRun && strings.Contains(p.Problem.Detail, "query.dry_run") {
			p.Problem.Detail = "this balancer is too old for dry runs, and has changed nothing: upgrade it first"
		}
		return nil, err
	}
	if c.dryRun && a.Preview == nil {
		return nil, fmt.Errorf("%s answered a dry run without a preview; look whether the change was made", c.where())
	}
	return &a, nil
}

// checkUTF8 refuses what JSON can't carry: it would arrive as another text.
func checkUTF8(what, text string) error {
	if !utf8.ValidString(text) {
		return fmt.Errorf("the %s %q is not text in UTF-8", what, text)
	}
	return nil
}

func servicePath(id roost.ServiceID) string { return "/services/" + url.PathEscape(string(id)) }

func poolPath(pool roost.PoolID) string { return "/pools/" + url.PathEscape(string(pool)) }

func nodePath(pool roost.PoolID, node roost.NodeID) string {
	return poolPath(pool) + "/nodes/" + url.PathEscape(string(node))
}

// Announced are the services that agents announce.
func (c *Client) Announced(ctx context.Context) ([]roost.AnnouncedStatus, error) {
	all, err := get[[]roost.AnnouncedStatus](ctx, c, "/announced")
	if err != nil {
		return nil, err
	}
	return *all, nil
}
