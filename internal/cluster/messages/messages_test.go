package messages

import (
	"reflect"
	"testing"

	"roost/internal/core"
	"roost/internal/plan/control"
)

func TestMessageRoundTrip(t *testing.T) {
	node := core.Node{ID: "n", Addr: "10.0.0.1:80", Zone: "z", Weight: 500, Host: "lb", Sleeps: true, Sources: []core.Source{{Kind: "file", From: "lb1", Rev: 3}},
		Holds: []core.Hold{{Kind: core.Draining, Cause: "agent", Since: core.Stamp{Wall: 1 << 63, Count: 2, By: "lb"}, Deadline: 5}}}
	for _, message := range []any{
		control.State{Epoch: core.Epoch{Era: 1, Term: 1 << 63, Seq: 3, Leader: core.Incarnation{4}}, Store: core.StoreID{5}, Edits: core.Digest{6}, Config: "c"},
		control.Lists{Pools: []control.PoolList{{ID: "fn", Intent: core.Intent{Nodes: []core.Node{node}, Pins: []core.PinIntent{{Key: "k", Nodes: []core.NodeID{"n"}, Homes: 2}},
			Policy: core.Policy{Homes: 3, Owner: core.Available, HoldFor: 7, WalkFloor: 4}}}},
			Listings: []core.Listing{{Source: core.Source{Kind: "lb_nodes", From: "lb1"}, Pool: "fn", Nodes: []core.Node{node}}}},
		[]control.NodeReport{{Pool: "fn", Node: "n", Reach: control.BadAnswer}},
	} {
		topic, body := Encode(message)
		back, err := Decode(topic, body)
		if err != nil || !reflect.DeepEqual(back, message) {
			t.Errorf("topic %s: Decode = %+v, %v, want %+v", topic, back, err, message)
		}
	}
	if message, err := Decode("weather", []byte("?")); message != nil || err != nil {
		t.Errorf("Decode of an unknown topic = %v, %v, want nil, nil", message, err)
	}
	if _, err := Decode("state", []byte("?")); err == nil {
		t.Error("Decode accepted a state message that is not JSON")
	}
}

func TestAnswerRoundTrip(t *testing.T) {
	a := Answer{Manifest: &core.Manifest{Epoch: core.Epoch{Era: 1, Term: 2, Seq: 3, Leader: core.Incarnation{4}}, Voters: []core.MemberID{"a", "b"},
		Unreachable: []core.MemberID{"b"}, Tables: map[core.PoolID]core.Digest{"fn": {1}, "ws": {2}}},
		Tables: []EncodedTable{{false, []byte("whole")}, {true, []byte("delta")}, {true, []byte{}}}}
	b, err := a.Encode()
	if err != nil {
		t.Fatal(err)
	}
	back, err := DecodeAnswer(b)
	if err != nil || !reflect.DeepEqual(back, a) {
		t.Errorf("DecodeAnswer = %+v, %v, want %+v", back, err, a)
	}
	for n := range b {
		if cut, err := DecodeAnswer(b[:n]); err == nil && len(cut.Tables) == len(a.Tables) {
			t.Errorf("DecodeAnswer returned all tables from only %d of %d bytes", n, len(b))
		}
	}
	q := Question{Tables: &Tables{Have: map[core.PoolID]core.Digest{"fn": {7}}}, Edits: true, Keys: true, Forget: "lb"}
	if back, err := DecodeQuestion(q.Encode()); err != nil || !reflect.DeepEqual(back, q) {
		t.Errorf("DecodeQuestion = %+v, %v, want %+v", back, err, q)
	}
}

func FuzzAnswer(f *testing.F) {
	a := Answer{Manifest: &core.Manifest{Epoch: core.Epoch{Term: 1}, Tables: map[core.PoolID]core.Digest{"fn": {1}}}, Tables: []EncodedTable{{true, []byte("x")}}}
	b, err := a.Encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		a, err := DecodeAnswer(b)
		if err != nil {
			return
		}
		again, err := a.Encode()
		if err != nil {
			t.Fatalf("the decoded answer %+v cannot be encoded: %v", a, err)
		}
		if back, err := DecodeAnswer(again); err != nil || !reflect.DeepEqual(back, a) {
			t.Fatalf("DecodeAnswer = %+v, %v, want %+v", back, err, a)
		}
	})
}
