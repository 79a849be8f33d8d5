package top

import (
	"strings"
	"unicode/utf8"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/format/human"
)

// Keys that are not characters.
const (
	keyEnter rune = -iota - 1
	keyEscape
	keyTab
	keyBackspace
	keyClear
	keyUp
	keyDown
	keyLeft
	keyRight
	keyPageUp
	keyPageDown
	keyHome
	keyEnd
	keyInterrupt
)

// distance returns the number of rows by which a key moves the cursor.
func distance(key rune, page int) int {
	const all = 1 << 30
	switch key {
	case keyUp, 'k':
		return -1
	case keyDown, 'j':
		return 1
	case keyPageUp:
		return -page
	case keyPageDown, ' ':
		return page
	case keyHome, 'g':
		return -all
	case keyEnd, 'G':
		return all
	}
	return 0
}

const maxTyped = 4096 // bytes

// edit applies a key to the text of a prompt. ok is false if the key does not edit text.
func edit(text string, key rune) (edited string, ok bool) {
	switch {
	case key >= 0:
		return text + string(key), true
	case key == keyBackspace:
		_, size := utf8.DecodeLastRuneInString(text)
		return text[:len(text)-size], true
	}
	return "", key == keyClear
}

// accepts reports whether text is short enough for a prompt and, if not, shows a notice.
func (s *state) accepts(text string) bool {
	if len(text) > maxTyped {
		s.setNotice(warn.of("Too long: " + human.Count(maxTyped, "byte") + " at most."))
	}
	return len(text) <= maxTyped
}

// press handles a key press and returns the API call to make, if any.
func (s *state) press(key rune) call {
	s.notice = nil
	if key == keyInterrupt || s.tooSmall() {
		s.quit = key == keyInterrupt || key == 'q'
		return nil
	}
	if s.dialog != nil {
		return s.dialog.press(s, key)
	}
	if s.list.typing && s.onOverview() {
		s.pressInFilter(key)
		return nil
	}
	switch {
	case key == 'q':
		s.quit = true
	case key == '?' || key == 'h':
		s.dialog = s.helpPage()
	case key == '!':
		s.dialog = problemsPage()
	case key == 'r':
		s.dialog = &page{title: "Recent " + when(s.onPool(), "moves and ") + "events", content: (*state).history}
	case key == 'x':
		s.locked = !s.locked
		s.refuseChange()
	case s.onOverview():
		s.pressOnOverview(key)
	case key == 'o' || (key == keyEscape && !(s.onPool() && (s.onlyProblems || s.inKeys))):
		s.screen = api.Screen{Overview: true}
	case s.onPool():
		return s.pressOnPool(key)
	default:
		s.scrollOutput(key)
	}
	return nil
}

func (s *state) pressOnPool(key rune) call {
	switch key {
	case '/':
		s.dialog = s.finder()
	case keyTab:
		s.inKeys = !s.inKeys
		if s.inKeys {
			s.key = cursor{}
			s.arrange()
		}
	case 's':
		s.order = (s.order + 1) % orders
		s.node = when(s.node.chosen, s.node)
		name := s.order.String()
		if s.view.Groups != nil && s.order == byWarm {
			name = "connections"
		}
		s.arrange()
		s.setNotice(plain.of("Sorted by " + name + "." + when(s.node.row > 0, " g goes to the top.")))
	case 'f', keyEscape:
		s.onlyProblems = key == 'f' && !s.onlyProblems
		s.inKeys = false
		s.arrange()
		if !s.node.listed {
			s.node = cursor{}
			s.arrange()
		}
	case 'd', 'u', 'p', 'e', keyEnter:
		return s.actOnSelection(key)
	default:
		nodeRows, keyRows := s.listRows()
		if by := distance(key, max(keyRows-1, 1)); by != 0 && s.inKeys {
			s.key.move(s.keyIDs(), by)
		} else if by != 0 {
			s.node.move(s.nodeIDs(), distance(key, max(nodeRows-3, 1)))
		}
	}
	return nil
}

// paste adds pasted text to the open prompt. Without a prompt, the text is ignored.
func (s *state) paste(text string) {
	if p, ok := s.dialog.(*picker); ok {
		p.setText(s, p.text+strings.Trim(text, "\r\n"))
		return
	}
	if s.list.typing && s.onOverview() {
		s.setFilter(s.list.filter + strings.Trim(text, "\r\n"))
		return
	}
	s.setNotice(plain.of("Pasted text was ignored." + when(s.view.Service == nil, " To find it, press / first.")))
}

func (s *state) actOnSelection(key rune) call {
	switch {
	case !s.inKeys && s.node.listed:
		s.node.chosen = true
		return s.actOnNode(core.NodeID(s.node.id), key)
	case !s.inKeys || !s.key.listed:
		s.setNotice(plain.of("Nothing is selected. Use ↑ and ↓, or / to find."))
	case s.listedKeys()[s.key.row].Masked:
		s.setNotice(plain.of("This key is not shown in full. Press / and type or paste it."))
	default:
		return s.actOnKey(s.listedKeys()[s.key.row].Key, key)
	}
	return nil
}

func (s *state) actOnNode(id core.NodeID, key rune) call {
	switch {
	case key == keyEnter || key == 'e':
		return s.explainNode(id)
	case s.refuseChange():
	case key == 'd':
		return s.ask(drain(s.view.Pool, id))
	case key == 'u':
		return s.ask(undrain(s.view.Pool, id))
	case key == 'p' && !s.hasPins():
		s.setNotice(plain.of(noPinsNotice))
	case key == 'p':
		s.dialog = s.keyPicker(id)
	}
	return nil
}

const noPinsNotice = "A tenant changes its node only by 'roost tenants move'."

func (s *state) actOnKey(name string, key rune) call {
	switch {
	case key == keyEnter || key == 'e':
		return s.explain(name)
	case s.refuseChange():
	case key == 'd':
		s.setNotice(plain.of("Only a node can be drained, and this is a key."))
	case !s.hasPins():
		s.setNotice(plain.of(noPinsNotice))
	case key == 'u':
		return s.ask(unpin(s.view.Pool, name))
	case key == 'p':
		s.dialog = s.nodePicker(name)
	}
	return nil
}

// refuseChange reports whether changes are disabled and, if so, shows a notice.
func (s *state) refuseChange() bool {
	if s.readOnly {
		s.setNotice(warn.of("Changes are disabled by --read-only."))
	} else if s.locked {
		s.setNotice(warn.of("Read-only. x allows changes."))
	}
	return !s.mayChange()
}
