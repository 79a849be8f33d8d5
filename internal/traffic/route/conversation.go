package route

import (
	"encoding/binary"
	"encoding/hex"

	"roost/internal/core"
)

// conversationPrefix is the number of bytes of the first user message that identify a conversation.
// Changing it, or anything else that enters the hash, moves every conversation to another node.
const conversationPrefix = 4 << 10

// chatSearch finds the first user message in a request to a language model, and hashes its start.
// It reads these members of the body, and takes the first that has such a message:
//
//	messages: [{role, content}]    OpenAI Chat Completions and Anthropic Messages
//	input: [{role, content}]       OpenAI Responses
//	input: "text"                  OpenAI Responses
//	prompt: "text"                 OpenAI Completions; also token numbers, or the first of a batch
//
// content is a string or a list of parts. The payloads of the parts are concatenated, and all their
// other members are ignored. The key therefore survives the changes that clients make between
// turns, such as moving cache_control or turning a string into one text part. An empty message is
// passed over.
type chatSearch struct {
	depth     int // depth of the innermost container that the search has entered
	inPrompt  bool
	role      chatRole
	capturing chatValue
	ended     bool
	found     bool
	word      shortWord // the last member name, or the role while it is read
	n         int
	text      [conversationPrefix]byte
	key       [16]byte // the text's hash, in hex
}

// Depths of the containers in a request.
const (
	bodyDepth    = 1
	listDepth    = 2
	messageDepth = 3
)

type chatRole uint8

const (
	roleUnknown chatRole = iota // content may precede role, so it is captured meanwhile
	roleUser
	roleOther
)

// chatValue is the kind of value that a chatSearch is capturing.
type chatValue uint8

const (
	nothing chatValue = iota
	roleName
	messageText
	tokenNumber
)

func (c *chatSearch) reset() {
	c.depth = 0
	c.capturing = nothing
	c.ended = false
	c.found = false
}

// follows reports whether the search needs the items of the container at depth. c may be nil.
func (c *chatSearch) follows(depth int) bool { return c != nil && c.depth == depth }

// beginValue is called with the first byte of each value in the containers that c follows.
func (c *chatSearch) beginValue(first byte, inArray bool) interest {
	switch {
	case c.depth == 0:
		c.ended = first != '{'
		return c.enterIf(!c.ended)
	case c.depth == bodyDepth:
		return c.beginMember(first)
	case c.inPrompt && isDigit(first):
		return c.captureIf(true, tokenNumber)
	case c.inPrompt && first == '"':
		return c.captureIf(true, messageText)
	case c.inPrompt:
		return c.enterIf(first == '[' && c.depth == listDepth)
	case c.depth == listDepth:
		c.n = 0
		c.role = roleUnknown
		return c.enterIf(first == '{')
	case c.depth == messageDepth && c.word.is("role"):
		c.word = shortWord{}
		return c.captureIf(first == '"', roleName)
	case c.role == roleOther || c.n == len(c.text) || (c.depth == messageDepth && !c.word.is("content")):
		return ignore
	case first == '"':
		return c.captureIf(inArray || c.word.namesPayload(), messageText)
	}
	return c.enterIf(isContainer(first) && (inArray || c.word.namesPayloadHolder()))
}

// beginMember handles a member of the body itself.
func (c *chatSearch) beginMember(first byte) interest {
	c.n = 0
	c.role = roleUser
	c.inPrompt = c.word.is("prompt")
	if first == '"' {
		return c.captureIf(c.inPrompt || c.word.is("input"), messageText)
	}
	return c.enterIf(first == '[' && (c.inPrompt || c.word.is("input") || c.word.is("messages")))
}

func (c *chatSearch) enterIf(ok bool) interest {
	if !ok {
		return ignore
	}
	c.depth++
	return enter
}

func (c *chatSearch) captureIf(ok bool, v chatValue) interest {
	if !ok {
		return ignore
	}
	c.capturing = v
	return capture
}

// add takes the next part of the captured value.
func (c *chatSearch) add(text []byte) {
	if c.capturing == roleName {
		c.word.add(text)
		return
	}
	c.n += copy(c.text[c.n:], text)
	if c.n == len(c.text) {
		c.capturing = nothing
		c.endContent()
	}
}

// endValue ends the captured value.
func (c *chatSearch) endValue() {
	switch {
	case c.capturing == roleName && c.word.is("user"):
		c.role = roleUser
		c.endContent()
	case c.capturing == roleName:
		c.role = roleOther
	case c.capturing == tokenNumber:
		c.add([]byte{','})
	case c.depth <= messageDepth:
		c.endContent()
	}
	c.capturing = nothing
}

// leave ends the innermost container.
func (c *chatSearch) leave() {
	c.depth--
	if c.inPrompt || c.depth == messageDepth {
		c.endContent()
	}
}

// endContent is called when no more text will be added to the message. It ends the search if the
// message is known to be the user's.
func (c *chatSearch) endContent() {
	if c.role == roleUser && c.n > 0 {
		// SipHash with a zero key. SHA-256 would double the cost of the search, and a collision only
		// sends two conversations to one node.
		hash := core.Hash{Algo: core.SipHash13}
		var sum [8]byte
		binary.BigEndian.PutUint64(sum[:], uint64(hash.Sum(c.text[:c.n])))
		hex.Encode(c.key[:], sum[:])
		c.ended = true
		c.found = true
	}
}

// shortWord holds the start of a string. That is enough to compare it with any shorter name.
type shortWord struct {
	b [15]byte
	n uint8
}

func (w *shortWord) add(text []byte) { w.n += uint8(copy(w.b[w.n:], text)) }

func (w *shortWord) is(name string) bool { return string(w.b[:w.n]) == name }

// namesPayload reports whether a string with this name in a part is text, or the data or address of
// an image, a recording or a file.
func (w *shortWord) namesPayload() bool {
	switch string(w.b[:w.n]) {
	case "text", "content", "data", "url", "image_url", "file_id", "file_data", "file_url":
		return true
	}
	return false
}

// namesPayloadHolder reports whether an object or array with this name in a part holds a payload.
// audio_url and video_url are extensions of vLLM and SGLang.
func (w *shortWord) namesPayloadHolder() bool {
	switch string(w.b[:w.n]) {
	case "content", "source", "file", "image_url", "input_audio", "audio_url", "video_url":
		return true
	}
	return false
}
