package top

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"roost/internal/core"
	"roost/internal/format/human"
)

// picker is a dialog for choosing from a list, which typing filters. The list is fixed when the
// dialog opens, so entries do not move under the cursor.
type picker struct {
	title, verb string
	choices     []choice
	anyKey      bool // the typed text itself can be chosen as a key
	several     bool
	chosen      func(*state, []choice) call

	text   string
	row    int
	marked []choice
}

type choice struct {
	name, note string
	also       string // additional text to match against
	isKey      bool
}

// matches returns the choices that match the typed text. Name matches rank before address matches,
// and the typed text ranks before keys that merely contain it.
func (p *picker) matches() []choice {
	var exact, named, others, keys []choice
	typed := when(p.anyKey && p.text != "", []choice{{name: p.text, note: "key, as typed", isKey: true}})
	lower := strings.ToLower(p.text)
	for _, c := range p.choices {
		switch {
		case c.name == p.text:
			exact = append(exact, c)
			typed = when(!c.isKey, typed)
		case !strings.Contains(strings.ToLower(c.name+" "+c.also), lower):
		case c.isKey:
			keys = append(keys, c)
		case strings.Contains(strings.ToLower(c.name), lower):
			named = append(named, c)
		default:
			others = append(others, c)
		}
	}
	return slices.Concat(exact, named, others, typed, keys)
}

func (p *picker) setText(s *state, text string) {
	if s.accepts(text) {
		p.text = text
		p.row = 0
	}
}

func (p *picker) press(s *state, key rune) call {
	matches := p.matches()
	switch text, edited := edit(p.text, key); {
	case edited:
		p.setText(s, text)
	case key == keyEscape:
		s.dialog = nil
	case key == keyEnter && len(p.marked) > 0:
		return p.chosen(s, p.marked)
	case len(matches) == 0:
	case key == keyEnter:
		s.dialog = nil
		return p.chosen(s, matches[p.row:p.row+1])
	case key == keyTab && p.several:
		if i := slices.Index(p.marked, matches[p.row]); i >= 0 {
			p.marked = slices.Delete(p.marked, i, i+1)
		} else {
			p.marked = append(p.marked, matches[p.row])
		}
	default:
		p.row = min(max(p.row+distance(key, p.rows(s)), 0), len(matches)-1)
	}
	return nil
}

func (p *picker) rows(s *state) int {
	_, height := s.dialogSize()
	return min(height-3, 10, len(p.choices)+1)
}

func (p *picker) draw(s *state) []line {
	width, _ := s.dialogSize()
	matches := p.matches()
	lines := []line{bold.of(p.title), join(accent.of(": "), plain.of(p.text).last(width-3), accent.of("_"))}
	from, to := window(p.row, len(matches), p.rows(s))
	for i := from; i < to; i++ {
		c := matches[i]
		note := dim.of(matches[i].note)
		if place := slices.Index(p.marked, c); place >= 0 {
			note = accent.of("home " + strconv.Itoa(place+1))
		}
		lines = append(lines, join(entry(c.name, width/2, i == p.row), gap(2), note))
	}
	if len(matches) == 0 && !p.anyKey {
		lines = append(lines, dim.of(" Nothing matches."))
	}
	foot := joinFitting(width-1, hint("enter", p.verb), when(p.several, hint("tab", "mark several")), hint("esc", "close"))
	return append(padOrTruncate(lines, p.rows(s)+2), spread(when(to < len(matches), dim.of("↓ "+human.Thousands(len(matches)-to)+" more")), foot, width))
}

func (s *state) nodeChoices() (choices []choice) {
	for _, n := range s.view.Nodes {
		choices = append(choices, choice{name: string(n.ID), note: n.State + ", " + cmp.Or(n.Label, n.Address), also: n.Address + " " + n.Label + " " + n.Zone + " " + n.Agent})
	}
	return choices
}

func (s *state) keyChoices() (choices []choice) {
	for _, k := range s.listedKeys() {
		if !k.Masked {
			choices = append(choices, choice{name: k.Key, note: "key at " + homes(k, 1).String(), isKey: true})
		}
	}
	for _, p := range s.view.Pins {
		isListed := slices.ContainsFunc(choices, func(c choice) bool { return c.name == p.Key })
		if !p.Masked && !isListed {
			choices = append(choices, choice{name: p.Key, note: "key at " + names(p.Homes, ", ") + " pinned", also: "pinned", isKey: true})
		}
	}
	return choices
}

func (s *state) finder() *picker {
	return &picker{title: "Find a node, or any key", verb: "show", choices: append(s.nodeChoices(), s.keyChoices()...), anyKey: true,
		chosen: func(s *state, c []choice) call {
			if c[0].isKey {
				return s.explain(c[0].name)
			}
			s.node = cursor{id: c[0].name, chosen: true}
			s.inKeys = false
			s.onlyProblems = s.onlyProblems && slices.Contains(s.nodeIDs(), s.node.id)
			s.arrange()
			return nil
		}}
}

func (s *state) keyPicker(to core.NodeID) *picker {
	return &picker{title: "Pin which key to " + string(to) + "?", verb: "preview", choices: s.keyChoices(), anyKey: true,
		chosen: func(s *state, c []choice) call { return s.ask(pin(s.view.Pool, c[0].name, []core.NodeID{to})) }}
}

func (s *state) nodePicker(key string) *picker {
	return &picker{title: "Pin " + short(key) + " to which node?", verb: "preview", choices: s.nodeChoices(), several: true,
		chosen: func(s *state, chosen []choice) call {
			var ids []core.NodeID
			for _, c := range chosen {
				ids = append(ids, core.NodeID(c.name))
			}
			return s.ask(pin(s.view.Pool, key, ids))
		}}
}
