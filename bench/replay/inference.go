package main

import "slices"

const (
	blockTokens    = 512
	tokenBytes     = 4      // in a request body
	prefillPerStep = 4096   // tokens
	prefillSpeed   = 10_000 // tokens per second
	stepTime       = 0.015  // seconds
	contextTime    = 20e-9  // seconds that each token of a decoding request adds to a step
)

// inference models language model servers with a prefix cache. A server works in steps. Each step
// yields one token for every decoding request, and prefills the uncached tokens of waiting requests
// in arrival order. A request's delay is its time to first token.
type inference []*inferenceNode

type inferenceNode struct {
	*player
	capacity int // tokens
	cache    *lru
	running  bool
	step     int
	admitted int // tokens of prefilling and decoding requests
	context  int // tokens of decoding requests

	waiting   []*prompt
	prefilled []*prompt     // prefill completes in the current step
	decoding  heap[*prompt] // ordered by their last step
}

type prompt struct {
	*request
	uncached   int // tokens left to prefill; 0 until the request is admitted
	firstToken float64
}

func newInference(p *player, tokens int) inference {
	nodes := make(inference, p.nodes)
	for i := range nodes {
		nodes[i] = &inferenceNode{player: p, capacity: tokens, cache: newLRU(tokens / blockTokens)}
	}
	return nodes
}

func (nodes inference) start(r *request) {
	n := nodes[r.node]
	n.waiting = append(n.waiting, &prompt{request: r})
	if !n.running {
		n.running = true
		n.nextStep()
	}
}

func (n *inferenceNode) nextStep() {
	n.endStep()
	tokens := n.prefill()
	steps := 1
	if tokens == 0 {
		if len(n.decoding) == 0 {
			n.running = false
			return
		}
		steps = min(4, int(n.decoding[0].at)-n.step) // batch steps to schedule fewer events
	}
	n.step += steps
	n.events.push(n.now+float64(steps)*(stepTime+contextTime*float64(n.context))+float64(tokens)/prefillSpeed, n.nextStep)
}

func (n *inferenceNode) endStep() {
	for _, p := range n.prefilled {
		p.firstToken = n.now
		n.cluster.respond(p.request)
		n.context += p.turn.in
		n.decoding.push(float64(n.step+p.turn.out-1), p)
	}
	n.prefilled = n.prefilled[:0]
	for len(n.decoding) > 0 && int(n.decoding[0].at) <= n.step {
		p := n.decoding.pop().value
		n.context -= p.turn.in
		n.admitted -= p.turn.in
		store(n.cache, p.turn)
		n.finish(p.request, p.firstToken-p.at)
	}
}

// prefill works on the waiting requests for one step, and returns the number of tokens.
func (n *inferenceNode) prefill() (tokens int) {
	for tokens < prefillPerStep && len(n.waiting) > 0 {
		p := n.waiting[0]
		if p.uncached == 0 && !n.admit(p) {
			break
		}
		part := min(prefillPerStep-tokens, p.uncached)
		tokens += part
		p.uncached -= part
		if p.uncached == 0 {
			n.prefilled = append(n.prefilled, p)
			n.waiting = n.waiting[1:]
		}
	}
	return tokens
}

// admit starts a request. It returns false if the request's context does not fit alongside the
// others.
func (n *inferenceNode) admit(p *prompt) bool {
	t := p.turn
	if n.admitted > 0 && n.admitted+t.in > n.capacity {
		return false
	}
	n.admitted += t.in
	p.uncached = uncachedTokens(n.cache, t)
	n.countMisses(p.request, p.uncached, t.in)
	store(n.cache, t)
	return true
}

// cachedBlocks returns the length of a prompt's cached prefix.
func cachedBlocks(cache *lru, t *turn) (n int) {
	for n < len(t.blocks) && cache.has(t.blocks[n]) {
		n++
	}
	return n
}

func uncachedTokens(cache *lru, t *turn) int { return max(1, t.in-cachedBlocks(cache, t)*blockTokens) }

// store caches a prompt so that its end is evicted first.
func store(cache *lru, t *turn) {
	for _, id := range slices.Backward(t.blocks) {
		cache.use(id)
	}
}
