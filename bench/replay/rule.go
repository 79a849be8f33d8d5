package main

import (
	"fmt"
	"math"
	"time"

	"roost/internal/core"
)

// mustWait is the node of a request that stays in its balancer's queue.
const mustWait = -1

// A cluster is the set of balancers in a run.
type cluster interface {
	// begin returns the node of a request, or mustWait. It is then called again later.
	begin(r *request) (node int)
	// respond is called when the response body begins, by models in which that precedes the end.
	respond(r *request)
	end(r *request)
	// check is called after the last request, and reports counters that are not zero.
	check() error
}

// rule is an algorithm for choosing nodes.
type rule struct {
	name       string
	newCluster func(p *player, seed uint64) (cluster, error)
}

func parseRule(spec string) (rule, error) {
	r := rule{name: spec}
	name, o := parseOptions(spec)
	switch name {
	case "haproxy":
		factor := int(o.number("factor", 125, 100, 10_000))
		r.newCluster = func(p *player, seed uint64) (cluster, error) { return newHAProxy(p, factor, seed), nil }
	case "roost":
		s := roostSettings{spread: o.toggle("spread", true), loss: o.number("loss", 0, 0, 1), late: o.number("late", 0.001, 0, 1),
			old: int(o.number("old", 0, 0, 100)), remember: time.Duration(o.number("remember", 0, 1, 86400) * float64(time.Second))}
		s.homes = uint8(o.number("homes", core.DefaultHomes, 1, core.RowLen))
		s.maxNodes = uint8(o.number("max_nodes", 0, 1, math.MaxUint8))
		s.choicesLate = o.number("choices_late", s.late, 0, 60)
		r.newCluster = func(p *player, seed uint64) (cluster, error) { return newRoost(p, s, seed) }
	case "hash":
		r.newCluster = func(p *player, seed uint64) (cluster, error) { return newHAProxy(p, unbounded, seed), nil }
	case "roundrobin":
		r.newCluster = newRoundRobin
	case "llmd":
		r.newCluster = newLLMD
	case "oracle":
		r.newCluster = newOracle
	default:
		return r, fmt.Errorf("rule %s: want haproxy, hash, llmd, oracle, roost or roundrobin", spec)
	}
	if err := o.check(); err != nil {
		return r, fmt.Errorf("rule %s: %w", spec, err)
	}
	return r, nil
}
