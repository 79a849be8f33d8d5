package health

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

func TestWhoseErrorsEjectANode(t *testing.T) {
	const now = int64(time.Hour)
	const served, fresh, oneClient, clients = core.KeySet(0xffff), core.KeySet(0xffffff << 16), core.KeySet(1), core.KeySet(0x1f)
	serving, failing, idle := Passive{Good: 20, ServedNew: true}, Passive{Good: 2, Errors: 5, ServedNew: true}, Passive{Good: 20}
	for _, c := range []struct {
		name    string
		failing Failures
		others  []Passive
		ejected bool
	}{
		{"a crawler without a cookie", Failures{NoKey: true}, []Passive{failing, failing}, false},
		{"a crawler, and no other new visitors", Failures{NoKey: true}, []Passive{idle, idle}, false},
		{"a crawler that has not yet reached one node", Failures{NoKey: true}, []Passive{failing, serving}, false},
		{"new keys of one client", Failures{Keys: fresh, New: fresh, Clients: oneClient}, []Passive{failing, failing}, false},
		{"new keys of one client, all at this node", Failures{Keys: fresh, New: fresh, Clients: oneClient}, []Passive{idle, idle}, false},
		{"a crawler and one broken key", Failures{Keys: 1, NoKey: true}, []Passive{serving, serving}, false},
		{"one broken key while others work", Failures{Keys: 1 << 20, New: 1 << 20, Clients: clients}, []Passive{serving, serving}, false},

		{"the keys that the node had served", Failures{Keys: 0x1f}, []Passive{idle, idle}, true},
		{"new keys of many clients", Failures{Keys: fresh, New: fresh, Clients: clients}, []Passive{idle, idle}, true},
		{"new keys of a gateway, which the others serve", Failures{Keys: fresh, New: fresh, Clients: oneClient}, []Passive{serving, idle}, true},
		{"requests without a key, which the others serve", Failures{NoKey: true}, []Passive{serving, serving, failing}, true},
	} {
		var others []*Record
		for _, p := range c.others {
			others = append(others, new(Record))
			others[len(others)-1].Add(now, &p)
		}
		cfg := &core.HealthSettings{Burst: 5, Eject: time.Second}
		var n Node
		n.RequestsEnded(cfg, now-1, Passive{Good: 16, Served: served})
		n.RequestsEnded(cfg, now, Passive{Errors: 24, Failing: c.failing, OthersServe: OthersServe(slices.Values(others), n.FailingSince(now), now)})
		if ejected := n.State == core.Unhealthy; ejected != c.ejected {
			t.Errorf("%s: ejected = %v", c.name, ejected)
		}
	}
}

func TestSuccessesBeforeTheErrorsProveNothing(t *testing.T) {
	var other Record
	other.Add(1, &Passive{Good: 10, ServedNew: true})
	if OthersServe(slices.Values([]*Record{&other}), 2, 3) {
		t.Error("a success before the first error counts against the node")
	}
}
