package e2e

import (
	"fmt"
	"strings"
	"testing"

	"roost/internal/store/etcdtest"
	"roost/internal/testkit/waittest"
)

func TestRotatedKeyAndEditsSurviveAnEmptiedEtcd(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	all := newMembers(t, etcd.URL(), nodeList(echoes(t, 3)...))
	ms := all[:2]
	boot(t, ms...)
	agree(t, ms)
	ms[0].must(t, "nodes", "weight", "n1", "2")
	rows := strings.Split(ms[0].must(t, "keyring", "add", gossipKey(t)), "\n")
	oldKey := strings.Fields(rows[1])[0]
	newKey := strings.Fields(rows[2])[0]
	ms[0].must(t, "keyring", "use", newKey)
	ms[0].must(t, "keyring", "remove", oldKey)
	agree(t, ms)
	was := ms[0].places(t)

	etcd.Wipe()
	waittest.Until(t, func() string {
		if status, code := ms[1].pin(t, "/pinned", "n2"); status >= 300 {
			return fmt.Sprintf("pin a key after etcd was wiped: status %d %s, want success", status, code)
		}
		return ""
	})
	agree(t, ms)
	stayed(t, was, "", ms...)

	for _, m := range ms {
		m.kill()
	}
	etcd.Wipe()
	boot(t, ms[1])
	boot(t, ms[0], all[2])
	agree(t, all)
	stayed(t, was, "", all...)
	if weight, pins := all[2].nodeStatus(t, "n1").Weight, all[2].status(t).Pools[0].Pins; weight != 2 || pins != 1 {
		t.Errorf("the new balancer has weight %v for n1 and %d pins, want 2 and 1", weight, pins)
	}
	if keys := all[2].must(t, "keyring"); strings.Contains(keys, oldKey) || !strings.Contains(keys, "3 of 3") {
		t.Errorf("roost keyring: want a key on \"3 of 3\" members, and no removed key %s; got:\n%s", oldKey, keys)
	}
}
