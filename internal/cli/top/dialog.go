package top

import "slices"

// dialog is a modal window over the frame. It receives all key presses.
type dialog interface {
	press(s *state, key rune) call
	// draw returns lines that fit s.dialogSize.
	draw(s *state) []line
}

// dialogSize returns the size inside the border. The last row of the screen is reserved for
// notices.
func (s *state) dialogSize() (width, height int) { return min(s.width-4, 72), s.height - 3 }

func (s *state) overlay(frame []line) {
	width, height := s.dialogSize()
	box := []line{join(accent.of("┌"), accent.repeat("─", width+2), accent.of("┐"))}
	for _, l := range s.dialog.draw(s) {
		box = append(box, join(accent.of("│ "), l.left(width), accent.of(" │")))
	}
	box = append(box, join(accent.of("└"), accent.repeat("─", width+2), accent.of("┘")))
	x, y := (s.width-width-4)/2, min(6, height+2-len(box))
	for i, l := range box {
		side := when(x > 4, x-1) // blank out narrow margins, which would show only fragments
		under := frame[y+i].left(s.width)
		before, _ := under.split(side)
		frame[y+i] = join(before.left(x), l, under.last(side).right(s.width-x-l.width()))
	}
}

// scroller scrolls text that does not fit in a dialog.
type scroller struct{ offset int }

func (sc *scroller) scroll(s *state, text []line, key rune) bool {
	width, height := s.dialogSize()
	by := distance(key, height-1)
	sc.offset = max(min(sc.offset+by, len(wrapAll(text, width))-(height-1)), 0)
	return by != 0
}

func (sc *scroller) visible(s *state, text []line, foot line) []line {
	width, height := s.dialogSize()
	lines := wrapAll(text, width)
	if len(lines) < height-1 {
		lines = append(lines, nil)
	}
	to := min(sc.offset+height-1, len(lines))
	from := max(to-(height-1), 0)
	more := accent.of(when(from > 0, "↑") + when(to < len(lines), "↓ more"))
	return append(lines[from:to], spread(more, foot, width))
}

func wrapAll(text []line, width int) (lines []line) {
	for _, l := range text {
		lines = append(lines, l.wrap(width)...)
	}
	return lines
}

func (s *state) titled(title string, body []line) []line {
	return slices.Concat([]line{bold.of(title)}, when(s.height >= 16, []line{nil}), body)
}

// page is a dialog that displays text.
type page struct {
	scroller
	title   string
	content func(*state) []line
	act     func(s *state, key rune) call // handles d, u and p; may be nil
	hints   []line                        // hints for those keys
}

func (p *page) press(s *state, key rune) call {
	switch key {
	case keyEscape, keyEnter, 'q', '?', 'r', '!':
		s.dialog = nil
	case 'd', 'u', 'p':
		if p.act != nil {
			return p.act(s, key)
		}
	default:
		p.scroll(s, s.titled(p.title, p.content(s)), key)
	}
	return nil
}

func (p *page) draw(s *state) []line {
	width, _ := s.dialogSize()
	foot := join(joinFitting(width-19, when(s.mayChange(), p.hints)...), hint("esc", "close"))
	return p.visible(s, s.titled(p.title, p.content(s)), foot)
}

func hint(key, does string) line { return join(gap(1), bold.of(key), dim.of(" "+does+" ")) }
