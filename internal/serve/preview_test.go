package serve

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"roost/internal/admin/api"
	apiclient "roost/internal/admin/client"
	"roost/internal/core"
)

// previewRig is a balancer with the nodes a, b and c, and clients of its API.
type previewRig struct {
	*testBalancer
	conf  string
	store *faultyStore
	api   *apiclient.Client
	raw   *operator
}

// newPreviewRig starts a rig without health checks, whose results would change previews at any time.
func newPreviewRig(t *testing.T) *previewRig { return newCheckedPreviewRig(t, "probe: none") }

// newCheckedPreviewRig starts a rig with the given settings of the block "health".
func newCheckedPreviewRig(t *testing.T, health string) *previewRig {
	var nodes []string
	for _, name := range []string{"a", "b", "c"} {
		addr, release := echo(t, name)
		release()
		nodes = append(nodes, name+"="+addr)
	}
	dir := state(t)
	r := &previewRig{store: newFaultyStore(), conf: fmt.Sprintf(onePool+"state: %s\nadmin: { listen: off, socket: %[2]s/a.sock }\n", strings.Join(nodes, ", "), dir)}
	r.conf = strings.Replace(r.conf, "nodes:", "health: { "+health+" }, nodes:", 1)
	r.testBalancer, r.raw = start(t, r.conf, testOptions{store: r.store}), overSocket(t, dir+"/a.sock")
	var err error
	r.api, err = apiclient.New(apiclient.Options{Sockets: []string{dir + "/a.sock"}})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *previewRig) previewDrain() *api.Preview {
	r.t.Helper()
	shown, err := r.api.DryRun().Drain(r.t.Context(), "fn", "a", api.Hold{})
	if err != nil {
		r.t.Fatal(err)
	}
	return shown.Preview
}

func (r *previewRig) drainGets(status int, c *apiclient.Client) {
	r.t.Helper()
	_, err := c.Drain(r.t.Context(), "fn", "a", api.Hold{})
	if p, ok := errors.AsType[*apiclient.Problem](err); !((ok && p.Problem.Status == status) || (err == nil && status == 200)) {
		r.t.Fatalf("Drain of node a: error %v, want status %d", err, status)
	}
}

func TestDryRunPredictsMovedKeys(t *testing.T) {
	t.Parallel()
	r := newPreviewRig(t)
	conn := dial(t, r.addr("web"))
	nodes := func() (all [100]core.NodeID) {
		for i := range all {
			body, _ := conn.get(fmt.Sprint("/key", i))
			all[i] = core.NodeID(body[:1])
		}
		return all
	}
	before := nodes()
	r.await("the preview counts all keys in use", func(core.Status) bool { return r.previewDrain().InUse == len(before) })
	p := r.previewDrain()
	r.drainGets(200, r.api.IfMatch(p.ETag))
	to := map[core.NodeID]int{}
	for i, id := range nodes() {
		if id != before[i] {
			to[id]++
		}
	}
	if p.About || p.Moved.Keys != to["b"]+to["c"] || len(p.To) != 2 || p.To[0].Keys != to[p.To[0].Node] || p.Others.Keys != 0 {
		t.Errorf("preview = %q, want exact counts that match the keys that moved, %v", p.Lines, to)
	}
}

func TestADryRunChangesNothingAndIsRefusedLikeTheChange(t *testing.T) {
	t.Parallel()
	r := newPreviewRig(t)
	spare, _ := echo(t, "d")
	for _, c := range []struct {
		method, path, body string
		status             int
	}{
		{"POST", "fn/nodes?", `{"name":"d","address":"` + spare + `"}`, 200},
		{"DELETE", "fn/nodes/d?", "", 200},
		{"DELETE", "fn/nodes/a?", "", 409},
		{"PATCH", "fn/nodes/a?", `{"weight":2}`, 200},
		{"PATCH", "fn?", `{"homes":1}`, 200},
		{"PATCH", "fn?", `{"homes":9}`, 422},
		{"PATCH", "none?", `{"homes":1}`, 404},
		{"PUT", "fn/pins?", `{"key":"k","nodes":["a"]}`, 200},
		{"DELETE", "fn/pins?key=k&", "", 200},
		{"DELETE", "fn/pins?key=k&", "", 404},
		{"POST", "fn/nodes/a/drain?", "", 200},
		{"POST", "fn/nodes/a/drain?", "", 200},
		{"POST", "fn/nodes/b/down?", "", 200},
		{"POST", "fn/nodes/c/drain?", "", 409},
		{"POST", "fn/nodes/a/undrain?", "", 200},
	} {
		var dry, done struct {
			api.Changed
			Detail string
		}
		path := "/api/v1/pools/" + c.path
		traces := func() string {
			e, _ := r.store.Load(t.Context())
			log := r.log.String()
			return fmt.Sprint(e, r.Status().Pools[0].Epoch, strings.Count(log, "operator"), strings.Count(log, "new table"))
		}
		before := traces()
		for _, odd := range []string{"dry_run", "dry_run=yes", "dry_run=1", "dry%5Frun=true", "dry-run=true", "dry_run=false&dry_run=true"} {
			r.raw.do(c.method, path+odd, c.body, nil)
		}
		status := r.raw.do(c.method, path+"dry_run=true", c.body, &dry)
		if after := traces(); after != before || status != c.status || (status == 200 && (dry.Revision != r.Status().Revision || len(dry.Preview.Lines) == 0)) {
			t.Fatalf("dry run of %s %s = %d %+v, want %d (with a preview at the current revision if 200) and no side effects; state before: %s, after: %s",
				c.method, path, status, dry, c.status, before, after)
		}
		if status := r.raw.do(c.method, path+"dry_run=false", c.body, &done); status != c.status || done.Detail != dry.Detail || done.Preview != nil {
			t.Fatalf("%s %s = %d %+v, want %d, the dry run's detail %q and no preview", c.method, path, status, done, c.status, dry.Detail)
		}
	}
	r.store.fail(errors.New("disk full"))
	r.await("a dry run gets 503 while the store fails", func(core.Status) bool {
		r.drainGets(503, r.api)
		return r.raw.do("POST", "/api/v1/pools/fn/nodes/a/drain?dry_run=true", "", nil) == 503
	})
	r.store.fail(nil)
}

func TestTheETagOfADryRunFailsOnceTheOutcomeDiffers(t *testing.T) {
	t.Parallel()
	r := newPreviewRig(t)
	spare, _ := echo(t, "d")
	for _, meanwhile := range []func(){
		func() { r.change(core.SetHomes{Pool: "fn", Homes: 1}) },
		func() { r.write(strings.Replace(r.conf, "c=", "e=", 1)); r.reloaded() },
		func() {
			r.List(t.Context(), core.Listing{Source: core.Source{Kind: "dns"}, Pool: "fn", Nodes: []core.Node{nodeAt("d", spare)}})
		},
	} {
		guarded := r.api.IfMatch(r.previewDrain().ETag)
		r.reloaded() // an unchanged file keeps the ETag valid
		r.drainGets(200, guarded.DryRun())
		meanwhile()
		r.drainGets(412, guarded.DryRun())
		r.drainGets(412, guarded)
	}
	r.drainGets(400, r.api.IfMatch(`"1-"`))
	r.drainGets(412, r.api.IfMatch(`"0"`).DryRun())
	r.drainGets(200, r.api.IfMatch(`"1"`))
}

// A new node gets no keys before its first check, so an earlier preview names the wrong destinations afterwards.
func TestTheETagOfADryRunFailsOnceANewNodePassesItsFirstCheck(t *testing.T) {
	t.Parallel()
	r := newCheckedPreviewRig(t, "probe: /slow, interval: 1m, timeout: 1m")
	allHealthy := func(s core.Status) bool {
		return !slices.ContainsFunc(s.Pools[0].Nodes, func(n core.NodeStatus) bool { return n.Health != "healthy" })
	}
	// A new node waits for its check only once a snapshot has had a working node, which status may show earlier.
	r.await("all nodes are healthy", func(s core.Status) bool { return allHealthy(s) && r.snapshot.Load().Pools[0].RecentlyUp })
	spare, passCheck := echo(t, "d")
	r.change(core.AddNode{Pool: "fn", Node: nodeAt("d", spare)})
	before := r.previewDrain()
	r.drainGets(200, r.api.IfMatch(before.ETag).DryRun())

	passCheck()
	r.await("the new node is healthy", allHealthy)
	r.drainGets(412, r.api.IfMatch(before.ETag))
	after := r.previewDrain()
	if len(before.To) != 2 || len(after.To) != 3 {
		t.Errorf("previews before and after the check = %q and %q, want 2 and 3 destinations", before.Lines, after.Lines)
	}
	r.drainGets(200, r.api.IfMatch(after.ETag))
}
