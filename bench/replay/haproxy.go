package main

import (
	"cmp"
	"errors"
	"slices"
)

// pointsPerNode is the number of ring points that HAProxy gives a server of weight 100.
const pointsPerNode = 1600

// unbounded is a factor with which no node reaches its quota, which leaves plain consistent hashing.
const unbounded = 1_000_000

// haproxy models "hash-type consistent" with "hash-balance-factor". Each balancer divides factor
// percent of its requests in flight among the nodes as their quotas, at least one each. A key takes
// the first node on the ring that is below its quota. With "maxconn" it then waits for that node.
type haproxy struct {
	*player
	factor   int
	ring     []ringPoint
	first    []int   // each key's position on the ring
	inFlight [][]int // by balancer and node
	totals   []int   // by balancer
}

type ringPoint struct {
	hash uint64
	node int
}

func newHAProxy(p *player, factor int, seed uint64) *haproxy {
	h := &haproxy{player: p, factor: factor, totals: make([]int, p.balancers)}
	for range p.balancers {
		h.inFlight = append(h.inFlight, make([]int, p.nodes))
	}
	for i := range p.nodes * pointsPerNode {
		h.ring = append(h.ring, ringPoint{splitMix(seed<<40 + uint64(i)), i % p.nodes})
	}
	slices.SortFunc(h.ring, func(a, b ringPoint) int { return cmp.Compare(a.hash, b.hash) })
	for key := range p.keys {
		at, _ := slices.BinarySearchFunc(h.ring, splitMix(seed<<50+1<<32+uint64(key)), func(p ringPoint, hash uint64) int {
			return cmp.Compare(p.hash, hash)
		})
		h.first = append(h.first, at)
	}
	return h
}

// splitMix is the output function of SplitMix64 (Steele, Lea and Flood, 2014).
func splitMix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

func (h *haproxy) begin(r *request) int {
	inFlight := h.inFlight[r.balancer]
	n := h.serving()
	places := ((h.totals[r.balancer]+1)*h.factor + 99) / 100
	for at := h.first[r.key]; ; at++ {
		node := h.ring[at%len(h.ring)].node
		if node < n && inFlight[node] < max(1, (node+1)*places/n-node*places/n) {
			if limit := h.hardLimit(); limit > 0 && inFlight[node] >= limit {
				return mustWait
			}
			inFlight[node]++
			h.totals[r.balancer]++
			return node
		}
	}
}

func (*haproxy) respond(*request) {}

func (h *haproxy) end(r *request) {
	h.inFlight[r.balancer][r.node]--
	h.totals[r.balancer]--
}

func (h *haproxy) check() error {
	if slices.Max(h.totals) > 0 {
		return errors.New("requests are still in flight at the end")
	}
	return nil
}
