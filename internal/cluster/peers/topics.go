package peers

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"roost/internal/cluster/messages"
	"roost/internal/core"
)

// Topic describes how a feature handles the messages of other balancers. Each function may be nil.
// Balancers that do not know a topic ignore its messages, and answer its questions with an error.
type Topic struct {
	// Name identifies the topic between balancers, so it cannot change after a release. It consists
	// of lowercase ASCII letters.
	Name string

	// Published receives the state that a member has published. The member may be an agent.
	// Published, Datagram and Members hold up gossip, and must return quickly.
	Published func(from core.Member, body []byte)
	// Datagram receives a broadcast of another balancer.
	Datagram func(from core.Incarnation, body []byte)
	// Members receives the other reachable balancers after each change of the membership, once the
	// control loop has it. changed is false if only other members have changed, such as agents. The
	// slice must not be modified.
	Members func(balancers []core.Member, changed bool)
	// Answer handles the question of a member, which may be an agent. Create it with [Answerer].
	Answer AnswerFunc
	// FrequentCalls makes [Sender.Call] keep a connection to each member.
	FrequentCalls bool
	// Run runs from when the gossip port is bound until ctx is done. [Peers.Run] waits for it.
	Run func(ctx context.Context)
}

// AnswerFunc returns the response to a request that is encoded as JSON.
type AnswerFunc func(ctx context.Context, request json.RawMessage) ([]byte, error)

// Answerer returns an AnswerFunc that decodes the request of [Sender.Call] for f.
func Answerer[Request any](f func(context.Context, Request) ([]byte, error)) AnswerFunc {
	return func(ctx context.Context, encoded json.RawMessage) ([]byte, error) {
		var request Request
		if err := json.Unmarshal(encoded, &request); err != nil {
			return nil, err
		}
		return f(ctx, request)
	}
}

// Register adds a topic, and returns the Sender for its messages. It must be called before Open. It
// panics if the name is invalid or in use.
func (p *Peers) Register(t Topic) Sender {
	valid := t.Name != "" && !strings.ContainsFunc(t.Name, func(r rune) bool { return r < 'a' || r > 'z' })
	if !valid || messages.Reserved(t.Name) || p.topic(t.Name) != nil {
		panic(fmt.Sprintf("peers: topic name %q is invalid or in use", t.Name))
	}
	p.topics = append(p.topics, t)
	return Sender{p, t.Name, t.FrequentCalls}
}

// topic returns nil if no topic of that name is registered.
func (p *Peers) topic(name string) *Topic {
	if i := slices.IndexFunc(p.topics, func(t Topic) bool { return t.Name == name }); i >= 0 {
		return &p.topics[i]
	}
	return nil
}

// receiveDatagram handles a packet from another balancer. Gossip drops those from agents.
func (p *Peers) receiveDatagram(ctx context.Context, from core.Incarnation, topic string, body []byte) {
	if topic == messages.LoadsTopic {
		p.receiveLoad(ctx, from, body)
	} else if t := p.topic(topic); t != nil && t.Datagram != nil {
		t.Datagram(from, body)
	}
}

// answerTopic handles a question that has none of the fields of messages.Question.
func (p *Peers) answerTopic(ctx context.Context, question []byte) ([]byte, error) {
	q, err := messages.DecodeTopicQuestion(question)
	if err != nil {
		return nil, err
	}
	for _, t := range p.topics {
		if request := q.Request(t.Name); request != nil && t.Answer != nil {
			return t.Answer(ctx, request)
		}
	}
	return nil, errUnsupported
}

// Sender sends the messages of one topic. Its methods may be called concurrently.
type Sender struct {
	peers    *Peers
	topic    string
	onStream bool
}

// Publish replaces this balancer's state on the topic. All members receive the latest state, also
// those that join later. Publish does not block.
func (s Sender) Publish(body []byte) { s.peers.publish(s.topic, body) }

// Broadcast sends one packet to the other balancers without blocking. The packet may be lost, and
// is dropped if gossip is not running.
func (s Sender) Broadcast(body []byte) error {
	cluster := s.peers.Cluster()
	if cluster == nil {
		return nil
	}
	return cluster.Broadcast(s.topic, body)
}

// Call sends a request as JSON to one member, and returns the response of its [Topic.Answer]. The error
// matches [errors.ErrUnsupported] if the member does not know the topic.
func (s Sender) Call(ctx context.Context, to core.MemberID, request any) ([]byte, error) {
	question, err := messages.EncodeTopicQuestion(s.topic, request)
	if err != nil {
		return nil, err
	}
	return s.peers.callEncoded(ctx, to, question, s.onStream)
}
