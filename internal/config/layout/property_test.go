package layout_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"roost/internal/config"
	"roost/internal/config/layout"
	"roost/internal/config/layout/layouttest"
	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/traffic/route"
)

func noTables(core.PoolID) *core.Table { return nil }

// stored returns s as the next process reads it.
func stored(t *testing.T, s *layout.Set) (read *layout.Set) {
	t.Helper()
	text, err := json.Marshal(s)
	if err == nil {
		err = json.Unmarshal(text, &read)
	}
	if err != nil {
		t.Fatal(err)
	}
	return read
}

func assemble(t *testing.T, cfg *core.Config) *core.Snapshot {
	t.Helper()
	snap, err := control.Assemble(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return snap
}

// destination returns the address that serves a request, or "" if it is refused. It is "any" if that depends on chance.
func destination(snap *core.Snapshot, q layouttest.Request) (address string, isTenant bool) {
	l := &snap.Listeners[0]
	r := core.Request{Method: q.Method, Host: q.Host, Target: q.Path}
	if slot := slices.Index(l.FieldNames, "x-org"); slot >= 0 {
		r.Fields[slot] = q.Org
		r.Present = 1 << slot
	}
	rt := route.Match(l, &r)
	if rt == nil || rt.Held || rt.Reply != nil {
		return "", false
	}
	p := &snap.Pools[rt.Pool]
	key, _, hasKey := route.ExtractValue(rt, &r, nil, 0)
	switch {
	case !hasKey && rt.OnMissing == core.MissingReject:
		return "", false
	case !hasKey || p.Kind != core.KeepsData:
		return "any", false
	}
	return p.Nodes[p.Table.FirstHome(p.Table.Hash.Sum(key))].AddrOf(rt.Port), true
}

// Each file with an edit is either accepted or held. In both cases, no tenant may get a second node.
func TestRandomEditsGiveNoTenantASecondNode(t *testing.T) {
	t.Parallel()
	var addresses []string
	for i := range layouttest.Machines {
		addresses = append(addresses, fmt.Sprint("10.0.0.1:", 5000+i))
	}
	load := func(f *layouttest.File) *core.Config {
		cfg, _ := config.Parse("roost.yaml", []byte(f.Text(addresses)))
		return cfg
	}
	requests := layouttest.Requests()
	for _, q := range requests {
		requests = append(requests, layouttest.Request{Method: q.Method, Host: "new.example", Path: "/new" + q.Path[2:], Org: q.Org})
	}
	accepted, held := 0, 0
	for seed := range uint64(40) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		file := layouttest.New()
		set := layout.Of(load(file), nil)
		homes := map[layouttest.Request]string{}
		check := func(cfg *core.Config, edited *layouttest.File) {
			snap := assemble(t, cfg)
			for _, q := range requests {
				switch got, isTenant := destination(snap, q); {
				case homes[q] == "" && isTenant:
					homes[q] = got
				case homes[q] != "" && got != "" && got != homes[q]:
					t.Fatalf("seed %d: %v goes to %s, want %s; the accepted file is\n%s\nand the edited one\n%s", seed, q, got, homes[q], file.Text(addresses), edited.Text(addresses))
				}
			}
		}
		check(load(file), file)
		for range 25 {
			edited := file.Edited(rnd)
			cfg := load(edited)
			if cfg == nil {
				continue
			}
			next := layout.Of(cfg, nil)
			departures := set.Departures(next, nil, noTables)
			if len(departures) > 0 {
				held++
				check(set.Hold(cfg, departures), edited)
			} else {
				accepted++
				check(cfg, edited)
				file = edited
			}
			set = stored(t, set.Accept(next, departures))
		}
	}
	if accepted < 200 || held < 200 {
		t.Errorf("%d edits were accepted and %d held, want at least 200 of each", accepted, held)
	}
}
