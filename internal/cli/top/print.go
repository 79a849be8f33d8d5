package top

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"roost/internal/admin/api"
)

// unlimited is a size at which no text is wrapped and no list is cut.
const unlimited = math.MaxInt32

// Print writes one frame as plain text, with complete lists. The second line is the headline.
// Sentences are not wrapped and names are not truncated, so that grep finds them.
func Print(w io.Writer, v *api.View) error {
	s := &state{width: 100, height: unlimited, zone: time.Local}
	s.show(v)
	s.node.listed = false
	s.list.cursor.listed = false
	s.width = max(s.width, s.nameWidth(64)*10/3+1, s.agentWidth(64)*5+20)
	var parts [][]line
	switch {
	case s.onOverview():
		parts = [][]line{s.itemTable(s.itemColumns(unlimited), 0, len(v.Items), false), s.events(unlimited)}
	case v.Service != nil:
		parts = [][]line{s.facts(unlimited), s.output(unlimited, unlimited), s.events(unlimited)}
	default:
		parts = [][]line{s.nodeList(s.width, len(v.Nodes)+2), s.keyList(s.width, unlimited), s.events(unlimited), s.balancers()}
	}
	head := slices.Concat([]line{s.title(""), withLevel(v.Headline.Level, v.Headline.Text), nil}, s.totals())
	problems := slices.Concat([]line{dim.of(" PROBLEMS")}, indent(1, s.allProblems(unlimited)))
	var b strings.Builder
	for _, l := range stack(unlimited, head, append([][]line{problems}, parts...)...) {
		b.WriteString(l.String() + "\n")
	}
	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	return nil
}
