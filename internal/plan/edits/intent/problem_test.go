package intent

import (
	"fmt"
	"strings"
	"testing"

	"roost/internal/core"
)

func TestNodeWithAnInvalidPropertyIsUnusable(t *testing.T) {
	for _, c := range []struct {
		node core.Node
		want bool
	}{
		{core.Node{ID: "a", Addr: "a:80", Weight: core.MaxWeight, Label: "web-1"}, true},
		{core.Node{ID: "a", Addr: "a:80", Weight: core.MaxWeight + 1}, false},
		{core.Node{ID: "a", Addr: "a:80", Weight: 1, Label: "two\nlines"}, false},
		{core.Node{ID: "a", Addr: "unix:/a\x7f", Weight: 1}, false},
		{core.Node{ID: "unix:/a", Addr: "unix:/a:b", Weight: 1}, false}, // the name of another socket
	} {
		if got := Usable(&c.node, &core.Pool{}); got != c.want {
			t.Errorf("Usable(%+v) = %v, want %v", c.node, got, c.want)
		}
	}
}

func TestPinOfTooManyNodesIsRefused(t *testing.T) {
	pin := core.PinIntent{Key: "k"}
	for i := range 65 {
		pin.Nodes = append(pin.Nodes, core.NodeID(fmt.Sprint("n", i)))
	}
	_, err := Apply(onePool(), nil, nil, core.SetPin{Pool: "fn", Pin: pin})
	if want := "at most 64 homes"; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("Apply = %v, want an error with %q", err, want)
	}
}
