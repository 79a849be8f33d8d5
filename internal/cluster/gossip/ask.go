package gossip

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"roost"
)

const (
	// MaxAsk is how large a question or an answer may be: all tables of a large cluster.
	MaxAsk = 8 << 20
	// askTime is how long an answer is waited for when ctx has no deadline: two streams of it.
	askTime = 2 * streamTime
	// answerers is how many questions are answered at once, maxQuestions how many more may wait: one of each of 50 members.
	answerers    = 4
	maxQuestions = 64
)

var (
	// ErrUnknown is returned for a member that is not heard.
	ErrUnknown = errors.New("no such member is heard")
	// ErrRefused is returned when a member answered with an error; its text follows.
	ErrRefused = errors.New("refused")
)

// purpose is what a question is about.
type purpose byte

const (
	toProcess purpose = iota // Options.Answer
	toAddKey
	toUseKey
	toRemoveKey
	toForget
)

type pendingAsk struct {
	to     roost.Incarnation
	answer chan answer
}

// Ask asks one member, and waits for its answer: ErrUnknown, ErrRefused, ErrTooLarge, ErrNoMember, the error of ctx, or of the
// connection. Whether a question without an answer had an effect is not known.
func (c *Cluster) Ask(ctx context.Context, to roost.MemberID, body []byte) ([]byte, error) {
	return c.ask(ctx, to, toProcess, body)
}

func (c *Cluster) ask(ctx context.Context, to roost.MemberID, what purpose, body []byte) ([]byte, error) {
	if len(body) > MaxAsk {
		return nil, fmt.Errorf("ask %s: %w: a question has at most %d bytes, not %d", to, ErrTooLarge, MaxAsk, len(body))
	}
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	c.mu.Lock()
	p := c.current()[to]
	if p.peer == nil || !p.heard {
		c.mu.Unlock()
		return nil, fmt.Errorf("ask %s: %w", to, ErrUnknown)
	}
	c.lastQuestion++
	number, node, incarnation := c.lastQuestion, p.node, p.member.Incarnation
	a := pendingAsk{incarnation, make(chan answer, 1)}
	c.pendingAsks[number] = a
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		delete(c.pendingAsks, number)
		c.mu.Unlock()
	}()
	failed := make(chan error, 1)
	message := question{c.self.member.Incarnation, incarnation, number, what, body}.encode()
	if !c.spawn(func(list *memberlist.Memberlist) {
		if err := list.SendReliable(&node, message); err != nil {
			failed <- err
		}
	}) {
		return nil, fmt.Errorf("ask %s: %w", to, ErrNoMember)
	}
	select {
	case <-ctx.Done():
		return nil, fmt.Errorf("ask %s: no answer: %w", to, ctx.Err())
	case err := <-failed:
		return nil, fmt.Errorf("ask %s: %w", to, err)
	case a := <-a.answer:
		if a.refused {
			return nil, fmt.Errorf("ask %s: %w: %s", to, ErrRefused, a.body)
		}
		return a.body, nil
	}
}

// askAll asks all other members that are heard, at once, and returns the errors of those that failed.
func (c *Cluster) askAll(ctx context.Context, what purpose, body []byte) map[roost.MemberID]error {
	c.mu.Lock()
	current := c.current()
	c.mu.Unlock()
	delete(current, c.self.member.ID)
	type result struct {
		of  roost.MemberID
		err error
	}
	results := make(chan result, len(current))
	for id := range current {
		go func() { // ends with ask, and is waited for below
			_, err := c.ask(ctx, id, what, body)
			results <- result{id, err}
		}()
	}
	failed := map[roost.MemberID]error{}
	for range current {
		if r := <-results; r.err != nil {
			failed[r.of] = r.err
		}
	}
	return failed
}

// NotifyMsg takes what members send, from packets and streams.
func (d delegate) NotifyMsg(b []byte) {
	c := d.c
	if len(b) == 0 {
		return
	}
	var err error
	switch b[0] {
	case kindRumor, kindDirect:
		c.receiveTopics(b[1:], b[0] == kindRumor)
	case kindQuestion:
		var q question
		if q, err = readQuestion(b[1:]); err == nil {
			c.receiveQuestion(q)
		}
	case kindAnswer:
		var a answer
		if a, err = readAnswer(b[1:]); err == nil {
			c.receiveAnswer(a)
		}
	case kindDatagram:
		err = c.receiveDatagram(b[1:])
	case kindBye:
		c.receiveGoodbye(b[1:])
	} // else a newer minor version says more
	if err != nil {
		c.mu.Lock()
		c.stats.Garbled++
		c.mu.Unlock()
	}
}

// receiveQuestion queues a question once. Replayed ones are for another incarnation, or have a number that was seen.
func (c *Cluster) receiveQuestion(q question) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var p *peer
	if q.to == c.self.member.Incarnation {
		p = c.peerOf(q.from)
	}
	if p == nil || !p.seenQuestions.first(q.number) {
		c.stats.Refused.Replayed++
		return
	}
	q.body = bytes.Clone(q.body)
	if p.heard {
		c.queue(q)
		return
	}
	// A new member hears us before we hear it, by as long as gossip takes: its question waits for that.
	if len(c.earlyQuestions)+len(c.questions) >= maxQuestions {
		c.stats.Dropped++
		return
	}
	c.earlyQuestions = append(c.earlyQuestions, earlyQuestion{q, time.Now()})
}

// earlyQuestion is a question of a member that is not heard yet.
type earlyQuestion struct {
	question
	came time.Time
}

// queueEarly queues the questions of an incarnation that is heard now. Called with mu held.
func (c *Cluster) queueEarly(incarnation roost.Incarnation) {
	c.earlyQuestions = slices.DeleteFunc(c.earlyQuestions, func(e earlyQuestion) bool {
		if e.from == incarnation {
			c.queue(e.question)
		}
		return e.from == incarnation
	})
}

// queue is called with mu held.
func (c *Cluster) queue(q question) {
	select {
	case c.questions <- q:
	default:
		c.stats.Dropped++ // the asking member runs into its deadline
	}
}

func (c *Cluster) receiveAnswer(a answer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if to, ok := c.pendingAsks[a.number]; ok && to.to == a.from {
		delete(c.pendingAsks, a.number) // one answer
		a.body = bytes.Clone(a.body)
		to.answer <- a
	}
}

// answerLoop answers questions, one after the other.
func (c *Cluster) answerLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case q := <-c.questions:
			c.reply(ctx, q)
		}
	}
}

func (c *Cluster) reply(ctx context.Context, q question) {
	c.mu.Lock()
	p := c.peers[q.from]
	if p == nil || !p.heard || c.list == nil {
		c.mu.Unlock()
		return
	}
	list, node, from := c.list, p.node, p.member.ID
	c.mu.Unlock()
	limited, cancel := context.WithTimeout(ctx, askTime) // the asking member waits no longer
	defer cancel()
	body, err := c.handleQuestion(limited, from, q)
	if err == nil && len(body) > MaxAsk {
		err = fmt.Errorf("%w: the answer has %d bytes, of at most %d", ErrTooLarge, len(body), MaxAsk)
	}
	a := answer{from: c.self.member.Incarnation, number: q.number, body: body}
	if err != nil {
		a.refused, a.body = true, []byte(err.Error())
	}
	message := a.encode()
	for range 2 {
		if list.SendReliable(&node, message) == nil || ctx.Err() != nil {
			return
		}
	}
	c.mu.Lock()
	c.stats.Unsent++
	c.mu.Unlock()
}

func (c *Cluster) handleQuestion(ctx context.Context, from roost.MemberID, q question) ([]byte, error) {
	switch q.purpose {
	case toProcess:
		if c.opts.Answer == nil {
			return nil, errors.New("this member answers no questions")
		}
		return c.opts.Answer(ctx, from, q.body)
	case toAddKey, toUseKey, toRemoveKey:
		return nil, c.rekey(q.purpose, q.body)
	case toForget:
		return nil, c.forget(roost.MemberID(q.body))
	}
	return nil, errors.New("this member does not know such questions; it may be older")
}

// receiveGoodbye marks a member that leaves, before memberlist has told everybody.
func (c *Cluster) receiveGoodbye(b []byte) {
	r := reader{rest: b}
	incarnation := r.incarnation()
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.peers[incarnation]; p != nil && p.heard {
		p.left = true
		wake(c.wakeNotifier)
	}
}

// goodbye tells all that this process ends: each is pinged until it answers, since from now on all packets say so. It returns false if
// no member answered within leaveTime.
func (c *Cluster) goodbye(list *memberlist.Memberlist) bool {
	c.leaving.Store(true)
	c.mu.Lock()
	var to []*peer
	for _, p := range c.peers {
		if p.heard {
			to = append(to, p)
		}
	}
	c.mu.Unlock()
	took := make(chan bool, len(to))
	for _, p := range to {
		go func() { took <- c.goodbyeTo(list, p) }() // ends within leaveTime, and is waited for below
	}
	heard := len(to) == 0
	for range to {
		heard = <-took || heard
	}
	return heard
}

func (c *Cluster) goodbyeTo(list *memberlist.Memberlist, p *peer) bool {
	for range leaveTime / probeTime {
		c.mu.Lock()
		node, gone := p.node, p.left || !p.heard
		c.mu.Unlock()
		if gone {
			return true // it ends too, and needs no goodbye
		}
		if _, err := list.Ping(node.Name, &net.UDPAddr{IP: node.Addr, Port: int(node.Port)}); err == nil {
			return true
		}
	}
	return false
}

// Forget removes a member that is gone for good from what this and all other members remember; they try its address no
// more. One that is heard is not forgotten: it is to be ended first.
func (c *Cluster) Forget(ctx context.Context, id roost.MemberID) (missed map[roost.MemberID]error, err error) {
	if err := c.forget(id); err != nil {
		return nil, err
	}
	return c.askAll(ctx, toForget, []byte(id)), nil
}

func (c *Cluster) forget(id roost.MemberID) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current()[id].peer != nil {
		return fmt.Errorf("forget %s: it is heard", id)
	}
	for incarnation, p := range c.peers {
		if p.member.ID == id && !p.heard {
			c.topics.drop(incarnation)
		}
	}
	c.contacts.forget(id)
	return nil
}
