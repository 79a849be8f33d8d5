package difftest

import (
	"fmt"
	"strconv"
	"strings"
)

// Case describes one client connection: the bytes that the client sends and the node's responses.
type Case struct {
	Name      string
	Line      int // line number in the corpus
	Steps     []Step
	Answers   []Answer
	Alone     bool   // no follow-up request is appended
	AwaitAll  bool   // wait for as many responses as a lenient proxy may send; for proxies that close idle connections quickly
	HalfClose bool   // the client closes its side without waiting for responses
	Splits    bool   // the case is worth splitting at every byte
	Differs   string // why Roost's result differs from one that HAProxy and nginx agree on
	Want      string // Roost's expected result, in the format of Transcript.Brief
}

// Step is one action of the client. After the last step, the client closes its side.
type Step struct {
	Do   Do
	Text string // bytes to send
	N    int    // number of complete responses to wait for
}

// Do is the kind of a step.
type Do uint8

const (
	Send  Do = iota
	Fence    // wait until the proxy has read the bytes sent so far
	Await    // wait for responses
)

// after is the follow-up request that ends every case not marked "alone". A parser that gets the
// message boundaries wrong misreads this request too.
const after = "GET /after HTTP/1.1\r\nHost: after\r\n\r\n"

// Sent returns all bytes that the client sends.
func (c *Case) Sent() string {
	var s strings.Builder
	for _, step := range c.Steps {
		s.WriteString(step.Text)
	}
	return s.String()
}

// Cut returns a copy of the case whose bytes are sent in two pieces, split at offset i. It returns
// false if the case has at most i bytes.
func (c *Case) Cut(i int) (*Case, bool) {
	all := c.Sent()
	if i >= len(all) {
		return nil, false
	}
	cut := *c
	cut.Steps = []Step{{Text: all[:i]}, {Do: Fence}, {Text: all[i:]}}
	return &cut, true
}

// Short returns a copy of the case in which the client sends only the first i bytes. It returns
// false if the case has at most i bytes.
func (c *Case) Short(i int) (*Case, bool) {
	all := c.Sent()
	if i >= len(all) {
		return nil, false
	}
	short := *c
	short.Steps = []Step{{Text: all[:i]}}
	short.Alone = true
	return &short, true
}

// Broken returns a copy of the case in which the node closes after i bytes of its first response.
// It returns false if that response has at most i bytes.
func (c *Case) Broken(i int) (*Case, bool) {
	if len(c.Answers) == 0 || i >= len(c.Answers[0].Text) {
		return nil, false
	}
	broken := *c
	broken.Answers = []Answer{{Text: c.Answers[0].Text[:i], After: Ends}}
	return &broken, true
}

// Corpus parses test cases. A case starts with "## " and its name. Each further line starts with a
// marker:
//
//	>   a line that the client sends, followed by CRLF
//	>|  the same without CRLF
//	<   a line of the node's response, followed by CRLF
//	<|  the same without CRLF
//	<<  starts the response to the next request
//	~   a directive for the case: fence, await N, alone, hurry or splits;
//	    or for the current response: ends, resets, or early (the lines above
//	    are sent before the request body has arrived)
//	!   why Roost differs from other proxies
//	=   the expected result, in brief
//
// Comments start with "# ". The bytes to send may use Go's backslash escapes, and \{N*text} for N
// repetitions of text.
func Corpus(text string) (all []*Case, err error) {
	var c *Case
	finish := func() {
		if c == nil {
			return
		}
		if !c.Alone {
			c.send(after)
		}
		all = append(all, c)
	}
	n := 0
	for line := range strings.Lines(text) {
		n++
		line = strings.TrimSuffix(line, "\n")
		mark, rest, _ := strings.Cut(line, " ")
		if mark == "##" {
			finish()
			c = &Case{Name: rest, Line: n}
			continue
		}
		if mark == "" || mark == "#" {
			continue
		}
		if c == nil {
			return nil, fmt.Errorf("line %d: text before the first case", n)
		}
		switch mark {
		case ">", ">|":
			s, err := unquote(rest)
			if err != nil {
				return nil, fmt.Errorf("line %d: %w", n, err)
			}
			if mark == ">" {
				s += "\r\n"
			}
			c.send(s)
		case "<<":
			c.Answers = append(c.Answers, Answer{})
		case "<", "<|":
			s, err := unquote(rest)
			if err != nil {
				return nil, fmt.Errorf("line %d: %w", n, err)
			}
			if mark == "<" {
				s += "\r\n"
			}
			c.answer().Text += s
		case "~":
			switch word, arg, _ := strings.Cut(rest, " "); word {
			case "fence":
				c.Steps = append(c.Steps, Step{Do: Fence})
			case "await":
				k, err := strconv.Atoi(arg)
				if err != nil {
					return nil, fmt.Errorf("line %d: %w", n, err)
				}
				c.Steps = append(c.Steps, Step{Do: Await, N: k})
			case "alone":
				c.Alone = true
			case "hurry":
				c.HalfClose = true
			case "splits":
				c.Splits = true
			case "early":
				a := c.answer()
				a.Early = a.Early + a.Text
				a.Text = ""
			case "ends":
				c.answer().After = Ends
			case "resets":
				c.answer().After = Resets
			default:
				return nil, fmt.Errorf("line %d: unknown action %q", n, word)
			}
		case "!":
			c.Differs = strings.TrimSpace(c.Differs + " " + rest)
		case "=":
			c.Want += rest + "\n"
		default:
			return nil, fmt.Errorf("line %d: unknown prefix %q", n, mark)
		}
	}
	finish()
	return all, nil
}

// send appends s to the current Send step, starting one if needed.
func (c *Case) send(s string) {
	if k := len(c.Steps); k == 0 || c.Steps[k-1].Do != Send {
		c.Steps = append(c.Steps, Step{})
	}
	c.Steps[len(c.Steps)-1].Text += s
}

// answer returns the response that is being built.
func (c *Case) answer() *Answer {
	if len(c.Answers) == 0 {
		c.Answers = append(c.Answers, Answer{})
	}
	return &c.Answers[len(c.Answers)-1]
}

// Rewrite returns the corpus with its expected results replaced by want, which is keyed by case
// name.
func Rewrite(text string, want map[string]string) string {
	var out strings.Builder
	name := ""
	finish := func() {
		for line := range strings.Lines(want[name]) {
			out.WriteString("= " + line)
		}
	}
	between := ""
	for line := range strings.Lines(text) {
		switch {
		case strings.HasPrefix(line, "= "):
			continue
		case strings.TrimSpace(line) == "" || strings.HasPrefix(line, "# "):
			between += line // may belong to the next case
			continue
		case strings.HasPrefix(line, "## "):
			finish()
			name = strings.TrimSuffix(line[3:], "\n")
		}
		out.WriteString(between + line)
		between = ""
	}
	finish()
	return out.String() + between
}

// unquote expands backslash escapes.
func unquote(s string) (string, error) {
	var out strings.Builder
	for s != "" {
		i := strings.IndexByte(s, '\\')
		if i < 0 {
			out.WriteString(s)
			break
		}
		out.WriteString(s[:i])
		s = s[i:]
		switch {
		case strings.HasPrefix(s, `\{`):
			count, rest, ok := strings.Cut(s[2:], "*")
			part, rest, closed := strings.Cut(rest, "}")
			n, err := strconv.Atoi(count)
			if !ok || !closed || err != nil {
				return "", fmt.Errorf(`\{ without N*text}`)
			}
			more, err := unquote(part)
			if err != nil {
				return "", err
			}
			out.WriteString(strings.Repeat(more, n))
			s = rest
		case strings.HasPrefix(s, `\N`):
			out.WriteString(`\N`)
			s = s[2:]
		default:
			c, _, rest, err := strconv.UnquoteChar(s, 0)
			if err != nil {
				return "", fmt.Errorf("%q: %w", s, err)
			}
			if c > 0xff {
				return "", fmt.Errorf("invalid byte escape %q", c)
			}
			out.WriteByte(byte(c))
			s = rest
		}
	}
	return out.String(), nil
}
