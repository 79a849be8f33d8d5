// Package wire encodes what balancers send each other: messages to all, by topic, and questions to one with their answers.
//
// Guarantee: what is read back is what was written, or an error; no input makes a decoder panic, or take more memory than a few
// times its length.
//
// Trap: a new field must mean nothing when it is missing, since both versions talk while a cluster is upgraded. Names and
// addresses are not checked here, but by whoever uses them (package intent).
package wire

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"

	"roost"
	"roost/internal/plan/control"
	"roost/internal/store"
)

// Topics of messages to all.
const (
	stateTopic    = "state"
	listsTopic    = "lists"
	reportsTopic  = "sights"
	servicesTopic = "services"
	groupsTopic   = "groups"
	historyTopic  = "history"
	memoryTopic   = "memory"
)

// Encode returns a message to all balancers as its topic and its bytes. It is the body of a control.PeerMessage.
func Encode(message any) (topic string, body []byte) {
	switch message.(type) {
	case control.State:
		topic = stateTopic
	case control.Lists:
		topic = listsTopic
	case control.Announcements:
		topic = servicesTopic
	case []roost.MemoryReport:
		topic = memoryTopic
	case control.Groups:
		topic = groupsTopic
	case control.Histories:
		topic = historyTopic
	case []control.NodeReport:
		topic = reportsTopic
	default:
		panic(fmt.Sprintf("wire: a %T is not told", message))
	}
	body, err := json.Marshal(message)
	if err != nil {
		panic(err) // these types have nothing that JSON does not
	}
	return topic, body
}

// Decode reads what Encode wrote. For a topic that only a later version knows it returns nil.
func Decode(topic string, body []byte) (message any, err error) {
	switch topic {
	case stateTopic:
		message, err = unmarshal[control.State](body)
	case listsTopic:
		message, err = unmarshal[control.Lists](body)
	case servicesTopic:
		message, err = unmarshal[control.Announcements](body)
	case memoryTopic:
		message, err = unmarshal[[]roost.MemoryReport](body)
	case groupsTopic:
		message, err = unmarshal[control.Groups](body)
	case historyTopic:
		message, err = unmarshal[control.Histories](body)
	case reportsTopic:
		message, err = unmarshal[[]control.NodeReport](body)
	default:
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read what a balancer says of its %s: %w", topic, err)
	}
	return message, nil
}

func unmarshal[T any](body []byte) (T, error) {
	var v T
	err := json.Unmarshal(body, &v)
	return v, err
}

// Question asks one balancer for one of these things.
type Question struct {
	Tables *Tables        `json:"Tables,omitempty"` // what it has in force: an Answer
	Edits  bool           `json:"Edits,omitempty"`  // its edits, as package replica encodes them
	Keys   bool           `json:"Keys,omitempty"`   // fingerprints of its gossip keys, in JSON; it encrypts with the first
	Forget roost.MemberID `json:"Forget,omitempty"` // to strike off a voter that will not return; the answer is empty

	Announced bool `json:"Announced,omitempty"` // the services of the agent that asks: a slice of roost.AnnouncedStatus, in JSON
}

// Tables says which tables the asker has already.
type Tables struct {
	Have map[roost.PoolID]roost.Digest `json:"Have"`
}

// Encode returns the question as bytes.
func (q Question) Encode() []byte {
	b, err := json.Marshal(q)
	if err != nil {
		panic(err) // texts
	}
	return b
}

// DecodeQuestion reads what Encode wrote.
func DecodeQuestion(b []byte) (Question, error) { return unmarshal[Question](b) }

// Answer is what a balancer has in force.
type Answer struct {
	Manifest *roost.Manifest
	Tables   []EncodedTable // those that the asker does not have, in the order of their pools
}

// EncodedTable is a table: whole, or as the delta from the one that the asker has.
type EncodedTable struct {
	Delta bool
	Bytes []byte // of place.Encode or place.Delta
}

var errTruncated = errors.New("the answer is cut off")

// Encode returns the manifest and the tables as bytes, each after its length. A table's length is doubled, and odd for a delta.
func (a Answer) Encode() ([]byte, error) {
	manifest, err := store.EncodeManifest(a.Manifest)
	if err != nil {
		return nil, err
	}
	b := binary.AppendUvarint(nil, uint64(len(manifest)))
	b = append(b, manifest...)
	for _, p := range a.Tables {
		n := uint64(len(p.Bytes)) << 1
		if p.Delta {
			n |= 1
		}
		b = append(binary.AppendUvarint(b, n), p.Bytes...)
	}
	return b, nil
}

// DecodeAnswer reads what Encode wrote. The tables share b's memory.
func DecodeAnswer(b []byte) (a Answer, err error) {
	next := func(shift int) (part []byte, flag bool, err error) {
		n, size := binary.Uvarint(b)
		if size <= 0 || n>>shift > uint64(len(b)-size) {
			return nil, false, errTruncated
		}
		part, b = b[size:size+int(n>>shift)], b[size+int(n>>shift):]
		return part, shift > 0 && n&1 == 1, nil
	}
	manifest, _, err := next(0)
	if err != nil {
		return a, err
	}
	if a.Manifest, err = store.DecodeManifest("the answer", manifest); err != nil {
		return a, err
	}
	for len(b) > 0 {
		part, delta, err := next(1)
		if err != nil {
			return a, err
		}
		a.Tables = append(a.Tables, EncodedTable{delta, part})
	}
	return a, nil
}
