package top

import (
	"roost/internal/admin/api"
	"roost/internal/format/human"
)

// homes renders the first n homes of a key.
func homes(k api.BusyKey, n int) line {
	switch {
	case len(k.Homes) == 0:
		return bad.of("no node")
	case k.Spread.HeldBack && n == 1:
		return accent.of("held to " + human.Thousands(k.Spread.Homes))
	case k.Spread.HeldBack:
		return join(plain.of(string(k.Homes[0])), accent.of(" held to "+human.Count(k.Spread.Homes, "node")))
	case k.Pinned:
		return join(plain.of(names(k.Homes[:min(n, len(k.Homes))], ", ")), accent.of(" pinned"))
	case k.Spread.Hot && n == 1:
		return accent.of(human.Thousands(k.Spread.Homes) + " homes")
	case k.Spread.Hot:
		return join(plain.of(string(k.Homes[0])), accent.of(" hot, "+human.Thousands(k.Spread.Homes)+" homes"))
	}
	next := k.Homes[1:min(n, len(k.Homes))]
	return join(plain.of(string(k.Homes[0])), when(len(next) > 0, dim.of(" then "+names(next, ", "))))
}

func keyRate(k api.BusyKey) string { return when(k.About, "~") + human.Rate(k.Rate) }

// keyList renders the busiest keys, or the largest groups, in at most rows lines. rows must be at least 2.
func (s *state) keyList(width, rows int) []line {
	if s.view.Groups != nil {
		return s.groupList(width, rows)
	}
	workWidth := when(width >= 56, 8)
	room := width - 12 - workWidth
	homeWidth := min(2*s.nameWidth(width)+9, room/2)
	from, to := window(when(s.inKeys, s.key.row), len(s.view.Keys), rows-1)
	explain := workWidth > 0 && len(s.view.Keys) > 0
	below := explain && (to-from < rows-1 || rows > 8)
	if below {
		from, to = window(when(s.inKeys, s.key.row), len(s.view.Keys), rows-2)
	}
	title := joinFitting(room-homeWidth+2, dim.of(" BUSIEST KEYS"+arrows(from, to, len(s.view.Keys))), when(explain && !below, dim.of(" (work: busy time)")))
	lines := []line{join(title.left(room-homeWidth+3),
		dim.of("HOME").left(homeWidth), dim.of("REQ/S").right(9), dim.of("WORK").right(workWidth))}
	for i, k := range s.view.Keys[from:to] {
		at := homes(k, 2)
		if at.width() > homeWidth {
			at = homes(k, 1)
		}
		lines = append(lines, join(entry(k.Key, room-homeWidth, s.inKeys && s.key.listed && s.key.row == from+i), gap(2),
			at.name(homeWidth), plain.of(keyRate(k)).right(9), plain.of(human.PercentClamped(k.Busy, 1)).right(workWidth)))
	}
	if below {
		lines = append(lines, dim.of("work: the key's share of the nodes' busy time").right(width))
	}
	if len(s.view.Keys) == 0 {
		lines = append(lines, dim.of(" No busy keys."))
	}
	return lines
}
