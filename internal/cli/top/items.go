package top

import (
	"cmp"
	"slices"
	"strings"

	"roost/internal/admin/api"
	"roost/internal/admin/problems"
)

// itemList is the overview's list, with its filter, order and selection.
type itemList struct {
	filter       string
	typing       bool // key presses edit the filter
	onlyProblems bool
	order        itemOrder

	items  []api.Item // filtered and sorted
	cursor cursor
}

type itemOrder int

const (
	itemsByKind itemOrder = iota
	itemsByRate
	itemsByErrors
	itemsByConnections
	itemOrders
)

func (o itemOrder) String() string {
	return [...]string{"kind", "requests", "errors", "connections"}[o]
}

// kinds returns the kinds of item in the order of the list. Those with a screen of their own come
// first.
func kinds() []string {
	return []string{api.KindPool, api.KindService, api.KindListener, api.KindRoute, api.KindCertificate, api.KindMember}
}

// compare puts items with problems first in every order. A route shows the level of its pool, but has
// no problems itself.
func (o itemOrder) compare(a, b api.Item) int {
	var figure int
	switch o {
	case itemsByRate:
		figure = cmp.Compare(b.Rate, a.Rate)
	case itemsByErrors:
		figure = cmp.Compare(b.Errors, a.Errors)
	case itemsByConnections:
		figure = cmp.Compare(b.Connections, a.Connections)
	}
	return cmp.Or(problems.Compare(when(a.Problems > 0, a.Level), when(b.Problems > 0, b.Level)), figure,
		slices.Index(kinds(), a.Kind)-slices.Index(kinds(), b.Kind))
}

func (l *itemList) arrange(all []api.Item) {
	words := strings.Fields(strings.ToLower(l.filter))
	l.items = slices.DeleteFunc(slices.Clone(all), func(item api.Item) bool {
		text := strings.ToLower(item.Kind + " " + item.Name + " " + item.State + " " + item.Detail)
		return (l.onlyProblems && marker(item.Level) == "") || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(text, w) })
	})
	slices.SortStableFunc(l.items, l.order.compare)
	if !l.cursor.chosen { // stay at the worst problem, or at the name that was typed
		l.cursor = cursor{row: max(slices.IndexFunc(l.items, func(item api.Item) bool { return item.Name == l.filter }), 0)}
	}
	l.cursor.follow(l.ids())
}

func (l *itemList) ids() (ids []string) {
	for _, item := range l.items {
		ids = append(ids, itemID(item))
	}
	return ids
}

// itemID distinguishes a local service from an announced one of the same name.
func itemID(item api.Item) string { return item.Kind + " " + item.Name + " " + string(item.Pool) }

func (l *itemList) selected() *api.Item {
	if !l.cursor.listed {
		return nil
	}
	return &l.items[l.cursor.row]
}

// nextKind moves the cursor to the next item of another kind, or back to the top.
func (l *itemList) nextKind() {
	by := -l.cursor.row
	if current := l.selected(); current != nil {
		if i := slices.IndexFunc(l.items[l.cursor.row:], func(item api.Item) bool { return item.Kind != current.Kind }); i > 0 {
			by = i
		}
	}
	l.cursor.move(l.ids(), by)
}

func (s *state) pressOnOverview(key rune) {
	l := &s.list
	switch key {
	case '/':
		l.typing = true
		s.setFilter("")
	case keyEscape:
		l.typing = false
		l.filter = ""
		l.onlyProblems = false
		s.arrange()
	case 'f':
		l.onlyProblems = !l.onlyProblems
		l.cursor = cursor{}
		s.arrange()
	case 's':
		l.order = (l.order + 1) % itemOrders
		l.cursor = cursor{}
		s.arrange()
		s.setNotice(plain.of("Sorted by " + l.order.String() + ", after the problems."))
	case keyTab:
		l.nextKind()
	case keyEnter, 'e':
		s.openItem()
	case 'd', 'u', 'p':
		s.setNotice(plain.of("Open a pool with enter to change its nodes and keys."))
	default:
		if by := distance(key, max(s.bodyRows()-3, 1)); by != 0 {
			l.cursor.move(l.ids(), by)
		}
	}
}

func (s *state) pressInFilter(key rune) {
	if text, edited := edit(s.list.filter, key); edited {
		s.setFilter(text)
		return
	}
	s.list.typing = key != keyEnter
	s.pressOnOverview(key)
}

func (s *state) setFilter(text string) {
	if s.accepts(text) {
		s.list.filter = text
		s.list.cursor = cursor{}
		s.arrange()
	}
}

// openItem shows the screen of the selected item, or a page with its details if it has no screen.
func (s *state) openItem() {
	item := s.list.selected()
	if item == nil {
		s.setNotice(plain.of("Nothing is selected. Use ↑ and ↓."))
		return
	}
	s.list.cursor.chosen = true
	switch {
	case item.Service != "":
		s.screen = api.Screen{Service: item.Service}
	case item.Pool != "":
		s.screen = api.Screen{Pool: item.Pool}
	default:
		s.dialog = itemPage(*item)
	}
}
