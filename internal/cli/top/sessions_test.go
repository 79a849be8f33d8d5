package top

import (
	"strings"
	"testing"

	"roost/internal/admin/api"
)

func TestPoolShowsKeepsAndTheSessionsOfADrain(t *testing.T) {
	v := sample(3)
	v.Keeps = "sessions"
	v.Nodes[0].State = api.StateDraining
	v.Nodes[0].WaitsFor = "1,204 sessions"
	s := showing(v, 100, 40)
	if title := s.title("live").String(); !strings.Contains(title, "keeps: sessions") {
		t.Errorf("title = %q, want it to contain \"keeps: sessions\"", title)
	}
	if state := s.nodeDetails(v.Nodes[0].ID)[0].String(); !strings.Contains(state, "waits for 1,204 sessions") {
		t.Errorf("state of the draining node = %q, want it to contain \"waits for 1,204 sessions\"", state)
	}
}
