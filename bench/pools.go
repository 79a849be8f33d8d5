package main

import "fmt"

// pool is one application of a case with Pools.
type pool struct {
	host  string
	nodes [poolNodes]string // addresses
}

const poolNodes = 2

// pools returns the pools of a case. Only the last one gets requests, so a response shows that a
// proxy has loaded all of them. It has the first two of s.nodes. The nodes of the others have
// distinct loopback addresses, to which only health checks connect.
func (s setup) pools() []pool {
	all := make([]pool, s.c.Pools)
	for i := range all {
		p := &all[i]
		p.host = appHost(len(all), i)
		for n := range p.nodes {
			p.nodes[n] = fmt.Sprintf("127.%d.%d.%d:%d", n+1, i/250, i%250+1, s.nodes[0])
		}
	}
	last := &all[len(all)-1]
	last.host = host
	for n := range last.nodes {
		last.nodes[n] = fmt.Sprintf("127.0.0.1:%d", s.nodes[n])
	}
	return all
}
