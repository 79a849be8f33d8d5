package serve

import (
	"reflect"
	"testing"

	"roost"
	"roost/internal/admin/api"
)

func TestPinStatusShowsRequestAndOrigin(t *testing.T) {
	t.Parallel()
	placed := []roost.NodeID{"x"}
	pins := []api.Pin{{Key: "a", Nodes: placed}, {Key: "b", Nodes: placed}, {Key: "c", Nodes: placed}}
	explainPins(pins, []roost.PinIntent{{Key: "a", Nodes: []roost.NodeID{"n"}}, {Key: "b", Homes: 2}, {Key: "left out", Homes: 3}}, "file")
	explainPins(pins, []roost.PinIntent{{Key: "b", Homes: 4}, {Key: "c", Nodes: []roost.NodeID{"m", "n"}}}, "api")
	want := []api.Pin{{Key: "a", Nodes: []roost.NodeID{"n"}, By: "file"}, {Key: "b", Homes: 4, By: "api", ListedHomes: 2},
		{Key: "c", Nodes: []roost.NodeID{"m", "n"}, By: "api"}}
	if !reflect.DeepEqual(pins, want) {
		t.Errorf("%+v, want %+v", pins, want)
	}
}
