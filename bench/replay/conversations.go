package main

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
)

const (
	maxBlocks = 50_000_000 // maximum total over all turns
	maxThink  = 300        // maximum seconds between two turns of an agent
)

// turn is one line of a .llm or .turns trace.
type turn struct {
	conversation int
	time         float64 // .llm: since the start; .turns: since the previous response
	in, out      int     // tokens
	blocks       []int   // prompt blocks; equal numbers mean equal prefixes
}

func readTurns(r io.Reader) (turns []*turn, err error) {
	blocks := 0
	err = readLines(r, 5, func(fields []string) error {
		n, err := parseNumbers(fields[:4], math.MaxInt32)
		if err != nil {
			return err
		}
		if max(n[0], n[2], n[3]) > maxID {
			return fmt.Errorf("a conversation's number and its tokens are at most %d", maxID)
		}
		t := &turn{conversation: n[0], time: float64(n[1]) / 1000, in: n[2], out: max(1, n[3])}
		for span := range strings.SplitSeq(fields[4], ",") {
			first, last, _ := strings.Cut(span, "-")
			ids, err := parseNumbers([]string{first, cmp.Or(last, first)}, maxID)
			if err != nil {
				return err
			}
			if blocks += ids[1] - ids[0] + 1; ids[1] < ids[0] || blocks > maxBlocks {
				return fmt.Errorf("blocks %s: want rising numbers, and at most %d blocks in the trace", span, maxBlocks)
			}
			for id := ids[0]; id <= ids[1]; id++ {
				t.blocks = append(t.blocks, id)
			}
		}
		turns = append(turns, t)
		return nil
	})
	return turns, err
}

// readChats reads a .llm trace, in which each turn has a timestamp.
func readChats(r io.Reader, o *options) (*scene, error) {
	turns, err := readTurns(r)
	if err != nil {
		return nil, err
	}
	sc := &scene{nodes: 8, missName: "prefilled"}
	speed := o.number("speed", 1, 0.1, 100)
	jitter := o.number("jitter", 0, 0, 60)
	rnd := traceRand()
	prefix := int(o.number("prefix", 0, 0, 1000))
	for _, t := range turns {
		key := t.conversation
		if prefix > 0 { // a block's number stands for the whole prompt up to it
			key = t.blocks[min(prefix, len(t.blocks))-1]
		}
		sc.arrivals = append(sc.arrivals, arrival{at: (t.time + rnd.Float64()*jitter) / speed, key: key, turn: t})
		sc.keys = max(sc.keys, key+1)
		sc.length = max(sc.length, t.time/speed)
	}
	sc.sortArrivals()
	sc.warmUp = sc.length / 6
	tokens := cacheTokens(o)
	sc.newModel = func(p *player) model { return newInference(p, tokens) }
	return sc, nil
}

func cacheTokens(o *options) int { return int(o.number("mem", 2, 0.01, 100) * 1e6) }

// readAgents reads a .turns trace. Each node adds a number of seats, which are closed-loop clients.
// A seat plays conversations one after another, and sends a turn only after the previous response.
func readAgents(r io.Reader, o *options) (*scene, error) {
	turns, err := readTurns(r)
	if err != nil {
		return nil, err
	}
	conversations := repeat(turns, 3) // the trace is too short for two hours
	sc := &scene{keys: len(conversations), nodes: 8, warmUp: 1200, length: 7200, missName: "prefilled"}
	seats := int(o.number("seats", 12, 1, 1000))
	tokens := cacheTokens(o)
	sc.newModel = func(p *player) model {
		order := p.rnd.Perm(len(conversations))
		started := 0
		var next func(at float64, key int, rest []*turn)
		next = func(at float64, key int, rest []*turn) {
			if len(rest) == 0 {
				key = order[started%len(order)]
				rest = conversations[key]
				started++
			}
			if at += min(rest[0].time, maxThink); at < p.length {
				p.events.push(at, func() { p.send(&request{key: key, turn: rest[0], then: func() { next(p.now, key, rest[1:]) }}) })
			}
		}
		for range seats * p.nodes {
			next(p.rnd.Float64()*p.warmUp/2, 0, nil)
		}
		return newInference(p, tokens)
	}
	return sc, nil
}

// repeat groups turns by conversation and makes the given number of copies. Each copy has its own
// blocks, except for blocks shared between conversations.
func repeat(turns []*turn, times int) (conversations [][]*turn) {
	owner := map[int]int{}
	shared := map[int]bool{}
	for _, t := range turns {
		for _, id := range t.blocks {
			if first, ok := owner[id]; !ok {
				owner[id] = t.conversation
			} else if first != t.conversation {
				shared[id] = true
			}
		}
	}
	for round := range times {
		places := map[int]int{}
		for _, t := range turns {
			c := *t
			c.blocks = slices.Clone(t.blocks)
			for i, id := range c.blocks {
				if !shared[id] {
					c.blocks[i] += round * (maxID + 1)
				}
			}
			if _, ok := places[t.conversation]; !ok {
				places[t.conversation] = len(conversations)
				conversations = append(conversations, nil)
			}
			at := places[t.conversation]
			conversations[at] = append(conversations[at], &c)
		}
	}
	return conversations
}
