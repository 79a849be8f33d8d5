package intent_test

import (
	"fmt"
	"testing"

	"roost/internal/core"
	"roost/internal/plan/edits/intent"
)

func TestAddressesReplaceTheirHostNameAndGetItsSettings(t *testing.T) {
	file := []core.Source{{Kind: "file"}}
	cfg := &core.Config{Pools: []core.Pool{{ID: "app", Intent: core.Intent{Nodes: []core.Node{
		{ID: "app.test:80", Addr: "app.test:80", Weight: 2000, Sources: file},
		{ID: "one.test:80", Addr: "one.test:80", Weight: 1000, Sources: file},
	}}}}}
	listed := core.Listing{Source: core.Source{Kind: "host:app.test:80"}, Pool: "app", Nodes: []core.Node{
		{ID: "10.0.0.1:80", Addr: "10.0.0.1:80", Weight: 1000},
		{ID: "10.0.0.2:80", Addr: "10.0.0.2:80", Weight: 1000},
	}}
	pools, notes := intent.Merge(cfg, nil, []core.Listing{listed}, nil)
	got := ""
	for _, n := range pools[0].Intent.Nodes {
		got += fmt.Sprintf("%s*%d ", n.ID, n.Weight)
	}
	if want := "one.test:80*1000 10.0.0.1:80*2000 10.0.0.2:80*2000 "; got != want || len(notes) > 0 {
		t.Errorf("nodes = %s with the notes %v, want %s", got, notes, want)
	}
}
