package roost_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"roost"
	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/plan/tables/place"
	"roost/internal/testkit/budgettest"
)

func endpoints(n int) (nodes []roost.Endpoint) {
	for i := range n {
		nodes = append(nodes, roost.Endpoint{Addr: fmt.Sprintf("10.0.%d.%d:80", i/256, i%256)})
	}
	return nodes
}

func newRouter(t testing.TB, nodes []roost.Endpoint, opts *roost.RouterOptions) *roost.Router {
	t.Helper()
	r, err := roost.NewRouter(nodes, opts)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestRouterIdentifiesNodesAsTheConfigurationDoes(t *testing.T) {
	nodes := []roost.Endpoint{{Addr: "App.Internal:080"}, {Addr: "[2001:DB8::0:1]:80", Weight: 2.5}, {Addr: "[::ffff:10.0.0.1]:80"},
		{Addr: " 10.0.0.2:80\r\n", Weight: 0.3333}, {Name: "Big", Addr: "10.0.0.3:80", Weight: 4}}
	in := place.Input{Pool: "fn", Hash: place.HashFor("shop"), Policy: core.Policy{Homes: 2}}
	byID := map[core.NodeID]roost.Endpoint{}
	for i, text := range []string{"App.Internal:080", "[2001:DB8::0:1]:80*2.5", "[::ffff:10.0.0.1]:80", "10.0.0.2:80*0.3333", "Big=10.0.0.3:80*4"} {
		n, err := config.Node(text)
		if err != nil {
			t.Fatal(err)
		}
		in.Nodes = append(in.Nodes, n)
		byID[n.ID] = nodes[i]
	}
	table, err := place.Build(nil, in)
	if err != nil {
		t.Fatal(err)
	}
	r := newRouter(t, nodes, &roost.RouterOptions{Cluster: "shop", Homes: 2})
	for i := range 1000 {
		key := fmt.Sprint(i, strings.Repeat("x", 5*i))
		var want []roost.Endpoint
		for _, ref := range table.Homes(nil, table.Hash.Sum([]byte(key[:min(len(key), core.MaxKey)])), nil) {
			want = append(want, byID[table.Roster[ref].ID])
		}
		if got := r.Homes(key); !slices.Equal(got, want) {
			t.Fatalf("key %d has the homes %v, want %v", i, got, want)
		}
	}
}

func TestHomesDependOnlyOnTheCurrentNodes(t *testing.T) {
	nodes := endpoints(10)
	changed := newRouter(t, endpoints(70), nil)
	for _, step := range [][]roost.Endpoint{nodes[:3], nil, nodes[5:], nodes} {
		if err := changed.SetNodes(step); err != nil {
			t.Fatal(err)
		}
	}
	slices.Reverse(nodes)
	fresh := newRouter(t, nodes, nil)
	for i := range 1000 {
		if got, want := changed.Homes(fmt.Sprint(i)), fresh.Homes(fmt.Sprint(i)); !slices.Equal(got, want) || len(got) != 3 {
			t.Fatalf("key %d has the homes %v, but %v in a new router", i, got, want)
		}
	}
}

func TestAddedNodeMovesFewOtherKeys(t *testing.T) {
	const keys = 10_000
	for _, n := range []int{2, 10, 30, 63, 100} {
		nodes := endpoints(n + 1)
		before := newRouter(t, nodes[:n], nil)
		after := newRouter(t, nodes, nil)
		taken := 0
		others := 0
		for i := range keys {
			switch home := after.Homes(fmt.Sprint(i))[0]; {
			case home == nodes[n]:
				taken++
			case home != before.Homes(fmt.Sprint(i))[0]:
				others++
			}
		}
		if share := keys / (n + 1); taken < share*2/3 || others > keys/50 {
			t.Errorf("added node %d takes %d of %d keys, and %d others move; want at least %d taken and at most %d others", n+1, taken, keys, others, share*2/3, keys/50)
		}
	}
}

func TestPeakNodesKeepsKeysInPlaceAtPowersOfTwo(t *testing.T) {
	const keys = 10_000
	opts := &roost.RouterOptions{PeakNodes: 300}
	for _, n := range []int{1, 3, 64, 128, 256} {
		nodes := endpoints(n + 1)
		before := newRouter(t, nodes[:n], opts)
		after := newRouter(t, nodes, opts)
		taken := 0
		others := 0
		for i := range keys {
			switch home := after.Homes(fmt.Sprint(i))[0]; {
			case home == nodes[n]:
				taken++
			case home != before.Homes(fmt.Sprint(i))[0]:
				others++
			}
		}
		t.Logf("node %d takes %d of %d keys, and %d others move", n+1, taken, keys, others)
		if least := keys / (n + 1) / 2; taken < least || others > keys/100 {
			t.Errorf("want at least %d taken and at most %d others", least, keys/100)
		}
	}
}

func TestPeakNodesIsValidatedButLimitsNothing(t *testing.T) {
	for peak, valid := range map[int]bool{-1: false, 1: true, 10_001: false} {
		if _, err := roost.NewRouter(endpoints(70), &roost.RouterOptions{PeakNodes: peak}); (err == nil) != valid {
			t.Errorf("NewRouter with 70 nodes and PeakNodes %d: error %v, want success: %v", peak, err, valid)
		}
	}
}

func TestSetNodesSkipsOnlyAnUnchangedList(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	nodes := endpoints(2)
	r := newRouter(t, nodes, nil)
	if n := testing.AllocsPerRun(100, func() {
		slices.Reverse(nodes)
		if err := r.SetNodes(nodes); err != nil {
			t.Fatal(err)
		}
	}); n > 0 {
		t.Errorf("SetNodes with the same nodes: %v allocations, want 0", n)
	}
	if r.SetNodes([]roost.Endpoint{nodes[0], nodes[0]}) == nil {
		t.Error("SetNodes accepted a node twice")
	}
	nodes[0].Weight = 2
	if err := r.SetNodes(nodes); err != nil || !slices.Contains(r.Homes("key"), nodes[0]) {
		t.Errorf("after a change of weight: error %v and homes %v, want %v among them", err, r.Homes("key"), nodes[0])
	}
}

func TestFewNodesGiveFewHomes(t *testing.T) {
	for n := range 3 {
		if homes := newRouter(t, endpoints(n), nil).Homes("key"); len(homes) != n {
			t.Errorf("Homes with %d nodes = %v, want all of them", n, homes)
		}
	}
}

func TestInvalidNodesAreRejectedAndChangeNothing(t *testing.T) {
	r := newRouter(t, endpoints(1), nil)
	for want, nodes := range map[string][]roost.Endpoint{
		`address "app" is not a host and a port`:           {{Addr: "app"}},
		`address "http://app:80" is not a host and a port`: {{Addr: "http://app:80"}},
		`address ":80" is not`:                             {{Addr: ":80"}},
		`address "app:0" is not`:                           {{Addr: "app:0"}},
		`address "a/b:80" is not`:                          {{Addr: "a/b:80"}},
		`node "a b": a name must have`:                     {{Name: "a b", Addr: "app:80"}},
		`weight -1 is out of range`:                        {{Addr: "app:80", Weight: -1}},
		`weight NaN is out of range`:                       {{Addr: "app:80", Weight: math.NaN()}},
		`weight 1001 is out of range`:                      {{Addr: "app:80", Weight: 1001}},
		`node "app:80" is listed twice`:                    {{Addr: "app:80"}, {Addr: "APP:80"}},
		`there are 10001 nodes, but the limit is 10000`:    endpoints(10_001),
	} {
		if err := r.SetNodes(nodes); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("SetNodes = %v, want an error with %q", err, want)
		}
	}
	if got := r.Homes("key"); !slices.Equal(got, endpoints(1)) {
		t.Errorf("Homes after rejected changes = %v, want %v", got, endpoints(1))
	}
	for _, homes := range []int{-1, 5, 257} {
		if _, err := roost.NewRouter(nil, &roost.RouterOptions{Homes: homes}); err == nil {
			t.Errorf("NewRouter accepted Homes: %d, want an error", homes)
		}
	}
}
