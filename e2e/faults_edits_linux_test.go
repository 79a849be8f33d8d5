package e2e

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// An editable is a setting that the operator switches on and off: a node's presence, a drain, a higher weight or a pin.
type editable struct {
	kind, pool, name string

	// possible holds the values that the balancers may agree on: that of the last acknowledged edit, and those of later edits with
	// an unknown outcome.
	possible []bool
	history  []string // of this round
}

// faultOperator makes random edits through random balancers, one at a time.
type faultOperator struct {
	c         *faultCluster
	rnd       *rand.Rand
	editables []*editable

	acknowledged, refused int // in this round
}

func newFaultOperator(c *faultCluster) *faultOperator {
	o := &faultOperator{c: c}
	for _, text := range []string{
		"node web x1", "node web x2", "node rooms x1", "node rooms x2", "node strict x1", "drain web n3", "drain rooms n3",
		"weight web n1", "weight strict n1", "weight chat n2", "pin web k0", "pin rooms k0",
	} {
		words := strings.Fields(text)
		o.editables = append(o.editables, &editable{kind: words[0], pool: words[1], name: words[2], possible: []bool{false}})
	}
	return o
}

// work makes edits for some time. It undoes a third of them at once through the next balancer, which may not have received them yet.
func (o *faultOperator) work(d time.Duration) {
	tick := time.NewTicker(400 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(d); time.Now().Before(end); <-tick.C {
		targets := o.c.traffic.targets()
		e := o.editables[o.rnd.IntN(len(o.editables))]
		i := o.rnd.IntN(len(targets))
		value := !e.possible[0]
		o.set(targets[i], e, value)
		if o.rnd.IntN(3) == 0 {
			o.set(targets[(i+1)%len(targets)], e, !value)
		}
	}
}

func (o *faultOperator) set(m *faultMachine, e *editable, value bool) {
	method, path, body := e.request(value, o.c.nodes[e.name])
	began := time.Now()
	status, _, response, err := m.api.call(patience, method, "/api/v1/pools/"+e.pool+path, body)
	e.history = append(e.history, fmt.Sprintf("%s %v at %s: %d", began.Format("15:04:05.000"), value, m.name, status))
	if err != nil {
		o.c.errorf("%s %s at %s: %v", method, path, m.name, err)
	}
	switch status / 100 {
	case 2:
		o.acknowledged++
		e.possible = []bool{value}
		return
	case 4: // such as the removal of a node that this balancer does not have yet
	default:
		e.possible = append(e.possible, value)
		if !o.c.traffic.allowedNow(refusedEdit, m) {
			o.c.errorf("%s %s at %s: status %d, body %q; want no server error under this fault", method, path, m.name, status, response)
		}
	}
	o.refused++
}

func (e *editable) request(on bool, address string) (method, path, body string) {
	node := "/nodes/" + e.name
	switch {
	case e.kind == "node" && on:
		return http.MethodPost, "/nodes", fmt.Sprintf(`{"name": %q, "address": %q}`, e.name, address)
	case e.kind == "node":
		return http.MethodDelete, node, ""
	case e.kind == "drain" && on:
		return http.MethodPost, node + "/drain", "{}"
	case e.kind == "drain":
		return http.MethodPost, node + "/undrain", ""
	case e.kind == "weight" && on:
		return http.MethodPatch, node, `{"weight": 3}`
	case e.kind == "weight":
		return http.MethodPatch, node, `{"weight": 1}`
	case on:
		return http.MethodPut, "/pins", fmt.Sprintf(`{"key": %q, "nodes": ["n2"]}`, e.name)
	default:
		return http.MethodDelete, "/pins?key=" + e.name, ""
	}
}

// read returns the values of all editables at a balancer.
func (o *faultOperator) read(m *faultMachine) (values []bool) {
	status := m.api.status(o.c.t)
	for _, e := range o.editables {
		if e.kind == "pin" {
			var pins []api.Pin
			_, _, body := m.api.ask(o.c.t, "/api/v1/pools/"+e.pool+"/pins")
			m.check(json.Unmarshal([]byte(body), &pins))
			values = append(values, len(pins) > 0)
			continue
		}
		values = append(values, slices.ContainsFunc(nodesInPool(status, e.pool), func(n core.NodeStatus) bool {
			return string(n.ID) == e.name && ((e.kind == "node" && len(n.Sources) > 0) || (e.kind == "drain" && n.Held != nil) || (e.kind == "weight" && n.Weight == 3))
		}))
	}
	return values
}

func (o *faultOperator) editsDiffer() string {
	first := o.read(o.c.machines[0])
	for _, m := range o.c.machines[1:] {
		for i, value := range o.read(m) {
			if value != first[i] {
				return fmt.Sprintf("%s and %s disagree on the setting %+v", m.name, o.c.machines[0].name, *o.editables[i])
			}
		}
	}
	return ""
}

// endRound reports lost edits. The balancers must agree already.
func (o *faultOperator) endRound() {
	for i, value := range o.read(o.c.machines[0]) {
		e := o.editables[i]
		if !slices.Contains(e.possible, value) {
			o.c.errorf("an acknowledged edit is lost: %s %s in pool %s is %v after %q", e.kind, e.name, e.pool, value, e.history)
		}
		e.possible = []bool{value}
		e.history = nil
	}
	o.c.logf("%d edits acknowledged, %d refused", o.acknowledged, o.refused)
	o.acknowledged = 0
	o.refused = 0
}

func nodesInPool(s core.Status, pool string) []core.NodeStatus {
	for _, p := range s.Pools {
		if string(p.ID) == pool {
			return p.Nodes
		}
	}
	return nil
}
