package main

import (
	"errors"
	"math"
	"slices"
)

// router is a rule for language models that sends each request to the node with the best score.
type router struct {
	*player
	scores func(r *request) []float64
	sent   func(r *request, node int)
}

var errNoModels = errors.New("the rule needs a trace of conversations")

func (c *router) begin(r *request) int {
	scores := c.scores(r)
	best := -1
	for _, node := range c.rnd.Perm(len(scores)) { // ties are broken at random
		if node < c.serving() && (best < 0 || scores[node] > scores[best]) {
			best = node
		}
	}
	if c.sent != nil {
		c.sent(r, best)
	}
	return best
}

func (*router) respond(*request) {}
func (*router) end(*request)     {}
func (*router) check() error     { return nil }

// newOracle returns a rule that sees all caches and queues, which no balancer can. It minimizes the
// tokens to prefill before a request's first token. The request's own tokens count four times, because
// they also delay later requests, and the tokens in progress count a little.
func newOracle(p *player, _ uint64) (cluster, error) {
	nodes, ok := p.model.(inference)
	if !ok {
		return nil, errNoModels
	}
	return &router{player: p, scores: func(r *request) (scores []float64) {
		for _, n := range nodes {
			tokens := 4 * uncachedTokens(n.cache, r.turn)
			for _, w := range n.waiting {
				if tokens += w.uncached; w.uncached == 0 {
					tokens += uncachedTokens(n.cache, w.turn)
				}
			}
			scores = append(scores, -float64(tokens)-0.02*float64(n.admitted))
		}
		return scores
	}}, nil
}

// newLLMD returns a model of the default rule of llm-d's endpoint picker. It scores a node by the share
// of the prompt that this router has sent there (weight 3), its queue relative to the others (2), and
// its free cache (2). To the rule's advantage, it gets the nodes' figures without delay, and compares
// whole prompts.
func newLLMD(p *player, _ uint64) (cluster, error) {
	nodes, ok := p.model.(inference)
	if !ok {
		return nil, errNoModels
	}
	sent := make([][]*lru, p.balancers) // by router and node
	for i := range sent {
		for _, n := range nodes {
			sent[i] = append(sent[i], newLRU(n.capacity/blockTokens))
		}
	}
	scores := func(r *request) []float64 {
		queues := make([]float64, len(nodes))
		for i, n := range nodes {
			queues[i] = float64(len(n.waiting))
			if len(n.waiting) > 0 && n.waiting[0].uncached > 0 {
				queues[i]-- // the first is already running
			}
		}
		shortest := slices.Min(queues)
		longest := slices.Max(queues)
		scores := make([]float64, len(nodes))
		for i, n := range nodes {
			prefix := float64(cachedBlocks(sent[r.balancer][i], r.turn)) / float64(len(r.turn.blocks))
			queue := (longest - queues[i]) / math.Max(longest-shortest, 1)
			scores[i] = 3*prefix + 2*queue + 2*(1-float64(n.admitted)/float64(n.capacity))
		}
		return scores
	}
	return &router{player: p, scores: scores, sent: func(r *request, node int) { store(sent[r.balancer][node], r.turn) }}, nil
}
