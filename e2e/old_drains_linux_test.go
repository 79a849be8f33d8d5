package e2e

import (
	"strings"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

func TestDrainOfADeletedPodExpires(t *testing.T) {
	t.Parallel()
	r := newKubernetes(t)
	r.start()
	r.list(r.nodes)
	b := followSource(t, r.host, r.source, r.env...)
	b.awaitListed(t, "at first", r.nodes...)
	early := r.nodes[1] + ":80"
	late := r.nodes[0] + ":80"
	b.must(t, "nodes", "drain", early)
	b.must(t, "nodes", "drain", late)
	r.list(r.nodes[2:])
	b.awaitListed(t, "after the pods were deleted", r.nodes[2:]...)

	r.list(r.nodes[1:])
	b.awaitInStatus(t, "Node "+early+" of pool api gets no new traffic")
	waittest.Within(t, time.Minute, func() string { return strings.Join(b.status(t).Pools[0].Notes, "\n") })
	r.list(r.nodes)
	b.awaitListed(t, "after both addresses were reused", r.nodes...)
	if e, l := b.nodeStatus(t, early).Held, b.nodeStatus(t, late).Held; e == nil || l != nil {
		t.Errorf("the node that returned at once has the hold %+v, and the other %+v; want only the first", e, l)
	}
}
