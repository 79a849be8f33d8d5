package outlier

import (
	"math/rand/v2"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
)

const (
	nodes = 4
	quick = 50 * time.Millisecond
	rest  = 10 * time.Second
)

// behavior returns the response of a node to a key. Key k has its home at node k%nodes.
type behavior func(node, key int) core.Sample

func when(bad func(node, key int) bool, result core.Result, took time.Duration) behavior {
	return func(node, key int) core.Sample {
		if bad(node, key) {
			return core.Sample{Result: result, Took: took}
		}
		return core.Sample{Took: quick}
	}
}

func healthy(int, int) core.Sample { return core.Sample{Took: quick} }
func first(node, _ int) bool       { return node == 0 }
func everywhere(int, int) bool     { return true }

// farm is a pool of four nodes that places keys as package pick does.
type farm struct {
	Pool
	nodes []*Node
	live  [nodes]core.Live
	tags  []keyload.Tag // none for requests without a key
	rnd   *rand.Rand
	now   mono.Time

	bad      int           // responses that were not quick and good
	evidence [nodes]string // the last against each node
}

func newFarm(seed uint64, keys int) *farm {
	f := &farm{Pool: Pool{Burst: 5, Rest: rest}, rnd: rand.New(rand.NewPCG(seed, 1)), now: mono.Time(time.Hour)}
	for range nodes {
		f.nodes = append(f.nodes, new(Node))
	}
	for range keys {
		f.tags = append(f.tags, keyload.Tag(f.rnd.Uint32()))
	}
	return f
}

// sometimes returns a condition that holds for a part of the requests for which where does.
func (f *farm) sometimes(part float64, where func(node, key int) bool) func(node, key int) bool {
	return func(node, key int) bool { return where(node, key) && f.rnd.Float64() < part }
}

// run sends 40 requests a second.
func (f *farm) run(seconds float64, respond behavior) {
	for range int(10 * seconds) {
		for range 4 {
			f.send(f.rnd.IntN(max(len(f.tags), 1)), respond)
		}
		f.tick()
	}
}

func (f *farm) tick() {
	f.now = f.now.Add(keyload.SampleEvery)
	for i, n := range f.nodes {
		f.Collect(n, &f.live[i], f.now)
	}
	f.Judge(f.nodes, f.now)
	for i, n := range f.nodes {
		if n.Suspect() {
			f.evidence[i] = n.Evidence
		}
	}
}

func (f *farm) send(key int, respond behavior) {
	tag := keyload.Tag(0)
	hash := f.rnd.Uint32()
	home := f.rnd.IntN(nodes)
	if f.tags != nil {
		tag = f.tags[key]
		hash = uint32(f.tags[key])
		home = key % nodes
	}
	node := home
	for i := range nodes - 1 {
		if n := f.nodes[node]; uint64(hash)*core.WeightOne>>32 < uint64(n.Share()) && !n.avoids.Has(core.KeyHash(tag)) {
			break
		}
		node = (home + 1 + (key/nodes+i)%(nodes-1)) % nodes
	}
	s := respond(node, key)
	if s != healthy(0, 0) {
		f.bad++
	}
	s.Key = tag
	s.Took += time.Duration(f.rnd.IntN(1000))
	f.live[node].Samples.NoteSent(s.Key)
	if s.Result == core.Pending {
		f.live[node].InFlight.Add(1)
	} else {
		f.live[node].Samples.Add(s)
	}
}

// respond gives a node one response for each key, each in a tick of its own.
func (f *farm) respond(node int, result core.Result, client uint8, keys ...keyload.Tag) {
	for _, key := range keys {
		f.live[node].Samples.Add(core.Sample{Key: key, Result: result, Took: quick, Client: client})
		f.tick()
	}
}

func (f *farm) suspects() (count int) {
	for _, n := range f.nodes {
		if n.Suspect() {
			count++
		}
	}
	return count
}
