package main

import (
	"math/rand/v2"
	"path"
	"path/filepath"
	"slices"
	"strconv"
)

// mixKeys is the number of keys in a Realistic case. The k-th is requested in proportion to 1/k
// (Zipf's law), so the first gets 13 % of the requests.
const mixKeys = 1000

// mixSizes lists the requests of a Realistic case, with their shares in percent.
var mixSizes = []struct {
	share float64
	path  string
	post  int
}{
	{45, pathSmall, 0},
	{10, pathSmall, 1 << 10},
	{30, path4K, 0},
	{10, path32K, 0},
	{4.8, path64K, 0},
	{0.2, path1M, 0},
}

// exchange is an HTTP/2 request and the body of its expected response.
type exchange struct {
	request message
	want    []byte
}

// mix holds all requests of a Realistic case. With Gzip, all but the smallest responses are JSON.
type mix struct {
	exchanges []exchange
	upTo      []float64 // cumulative weights of exchanges
}

func newMix(c Case) *mix {
	m := &mix{}
	paths := make([]string, len(mixSizes))
	bodies := make([][]byte, len(mixSizes))
	for i, size := range mixSizes {
		paths[i] = size.path
		bodies[i] = body(bodySize(size.path))
		if c.Gzip && size.path != pathSmall {
			paths[i] = path.Join(jsonPrefix, size.path)
			bodies[i] = jsonBody(paths[i])
		}
	}
	sum := 0.0
	for k := range mixKeys {
		for i, size := range mixSizes {
			c.Path = paths[i]
			c.Post = size.post
			sum += size.share / float64(k+1)
			m.exchanges = append(m.exchanges, exchange{request2(c, userKey(k)), bodies[i]})
			m.upTo = append(m.upTo, sum)
		}
	}
	return m
}

// sequence returns a function that yields the requests of client i. They are the same for every
// contestant.
func (m *mix) sequence(i int) func() exchange {
	r := rand.New(rand.NewPCG(uint64(i), 0))
	return func() exchange {
		n, _ := slices.BinarySearch(m.upTo, r.Float64()*m.upTo[len(m.upTo)-1])
		return m.exchanges[n]
	}
}

// accessLog returns the path of the access log. It has its own directory, because writes beside the
// configuration would wake a proxy that watches it.
func (s setup) accessLog() string { return filepath.Join(s.dir, "log", "access.log") }

// healthPath returns the path that the proxy requests from each node every 2 s.
func (s setup) healthPath() string { return pathHealth + strconv.Itoa(s.port) }
