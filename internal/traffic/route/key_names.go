package route

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"

	"roost/internal/core"
)

// HasEscape reports whether key contains a percent sign that two hexadecimal digits follow.
func HasEscape(key []byte) bool {
	for i, c := range key {
		if _, isOctet := hexOctet(key[i+1:]); c == '%' && isOctet {
			return true
		}
	}
	return false
}

// Speller finds the keys that requests for a tenant have, from the name under which a store lists the tenant.
type Speller struct {
	programs []spelling
}

type spelling struct {
	*core.KeyProgram
	result *regexp.Regexp // matches what the program's regular expression can extract; nil if it has none
}

// NewSpeller returns the Speller for the routes of one pool.
func NewSpeller(routes []*core.Route) *Speller {
	s := &Speller{}
	for _, rt := range routes {
		for i := range rt.Keys {
			s.programs = append(s.programs, spelling{&rt.Keys[i], resultsOf(rt.Keys[i].Regexp)})
		}
	}
	return s
}

// resultsOf returns an expression for the first group of m, or else for m itself, that must match a whole text.
func resultsOf(m core.Matcher) *regexp.Regexp {
	if m == nil {
		return nil
	}
	tree, err := syntax.Parse(fmt.Sprint(m), syntax.Perl)
	if err != nil {
		return nil
	}
	result := tree
	for pending := []*syntax.Regexp{tree}; len(pending) > 0; pending = append(pending[1:], pending[0].Sub...) {
		if pending[0].Op == syntax.OpCapture && pending[0].Cap == 1 {
			result = pending[0]
		}
	}
	whole, _ := regexp.Compile("(?i)^(?:" + result.String() + ")$") // the list may have the result of lower
	return whole
}

// TakesSlashes reports whether a slash is usual in the keys, because some can have more than one segment of a path.
func (s *Speller) TakesSlashes() bool {
	return slices.ContainsFunc(s.programs, func(p spelling) bool {
		return slices.ContainsFunc(p.Ops, func(op core.KeyOp) bool {
			return op.From == core.FromPath || op.From == core.FromURL || (op.From == core.FromLiteral && strings.Contains(op.Name, "/"))
		})
	})
}

// Keys returns the keys that name may stand for. It passes name through decode, regex and lower, and also accepts a name that
// is the result of regex. If there is no key, problem is a clause that gives the reason.
func (s *Speller) Keys(name string) (keys []string, problem string) {
	problem = "no route to this pool has a key"
	for _, p := range slices.Backward(s.programs) {
		found, why := p.keys(name)
		keys = append(keys, found...)
		problem = why
	}
	if len(keys) == 0 {
		return nil, problem
	}
	slices.Sort(keys)
	return slices.Compact(keys), ""
}

func (p spelling) keys(name string) (keys []string, problem string) {
	values := []string{name}
	switch {
	case p.Decode || p.DecodeNames:
		values[0] = string(decodeFrom([]byte(name), 0))
	case p.ReadsPath() && !p.RefusesEscapes: // the store may have decoded what clients send
		values = append(values, escapeName(name))
	}
	for _, value := range values {
		if key, ok := finishKey(p.KeyProgram, []byte(value)); ok {
			keys = append(keys, string(key))
		}
		if p.result != nil && p.result.MatchString(value) {
			key, _ := finishKey(&core.KeyProgram{Lower: p.Lower}, []byte(value))
			keys = append(keys, string(key))
		}
	}
	problem = fmt.Sprintf("it does not match the regex %v", p.Regexp)
	plain := *p.KeyProgram
	plain.Decode = false // a decoded key can have any bytes, but such a name is more likely a mistake
	keys = slices.DeleteFunc(keys, func(key string) bool {
		if p.RefusesEscapes && HasEscape([]byte(key)) {
			problem = "it has a percent escape, and the key does not set decode"
			return true
		}
		m, found := mismatchOf(&plain, key)
		if found {
			problem = m.Cause
		}
		return found
	})
	return keys, problem
}

// escapeName escapes all bytes of name except for slashes, escapes and the characters that URLs never escape.
func escapeName(name string) string {
	var b strings.Builder
	for i := range len(name) {
		c := name[i]
		isLetterOrDigit := ('a' <= c|0x20 && c|0x20 <= 'z') || ('0' <= c && c <= '9')
		if isLetterOrDigit || strings.IndexByte("-._~/%", c) >= 0 {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	return b.String()
}
