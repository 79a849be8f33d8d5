package view

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
	"roost/internal/traffic/observe/hitrate"
)

func TestDominantKeyIsNamedForTenSeconds(t *testing.T) {
	const hash = 7 << 32
	for _, c := range []struct {
		show core.ShowKeys
		key  hitrate.BusyKey
		want string
	}{
		{core.ShowKeysAuto, hitrate.BusyKey{Hash: hash, Name: "/a\n%d"}, `"/a\n%d"`},
		{core.ShowKeysAuto, hitrate.BusyKey{Hash: hash, Name: "/a\n", Cut: true}, `"/a\n…"`},
		{core.ShowKeysAuto, hitrate.BusyKey{Hash: hash, Name: "/a", Secret: true}, "#00000007"},
		{core.ShowKeysAll, hitrate.BusyKey{Hash: hash, Name: "/a", Secret: true}, `"/a"`},
		{core.ShowKeysNone, hitrate.BusyKey{Hash: hash, Name: "/a"}, "#00000007"},
		{core.ShowKeysAuto, hitrate.BusyKey{Hash: 1, Name: "/other"}, "#00000007"},
	} {
		inWorld(t, 1, 3, func(t *testing.T, w *world) {
			w.settings.ShowKeys = c.show
			w.keys.report.Busiest = []hitrate.BusyKey{c.key}
			w.serve(0, 1, 100, 0, time.Millisecond)
			w.pool(0).Live.Dominant.Store(hash)
			w.pool(0).Live.DominantAt.Store(mono.Now())
			w.pass(9)
			for _, got := range []string{fmt.Sprint(w.described().Problems), w.look("p0").Headline.Text} {
				if want := "Key " + c.want + " has most of the requests"; !strings.Contains(got, want) {
					t.Errorf("%+v: got %s, want %s", c, got, want)
				}
			}
			w.pass(2)
			if got := w.described().Problems; len(got) > 0 {
				t.Errorf("problems after 11 s = %v, want none", got)
			}
		})
	}
}

func TestConcurrencyIsSuggestedOnlyForAnIdleCacheWhoseKeysSpread(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*core.PoolView)
		want   bool
	}{
		"idle":          {func(*core.PoolView) {}, true},
		"busy":          {func(p *core.PoolView) { p.Live.InFlight.Store(5) }, false},
		"busy peers":    {func(p *core.PoolView) { p.Live.PeerInFlight.Store(3000) }, false},
		"no hot key":    {func(p *core.PoolView) { p.Live.Keys.CopyKey(new(keyload.Counters), 4) }, false},
		"already set":   {func(p *core.PoolView) { p.Settings.Concurrency = 1 }, false},
		"one worker":    {func(p *core.PoolView) { p.Settings.MaxInFlight = 1 }, false},
		"no spread":     {func(p *core.PoolView) { p.Settings.NoSpread = true }, false},
		"conversations": {func(p *core.PoolView) { p.Settings.Keeps = core.KeepsConversations }, false},
	} {
		inWorld(t, 1, 8, func(t *testing.T, w *world) {
			p := w.pool(0)
			p.Live.InFlight.Store(2)
			p.Live.Keys.Add(4)
			p.Live.Keys.Add(4)
			w.keys.report.Busiest = []hitrate.BusyKey{{Hash: 4, Name: "/f"}}
			c.change(p)
			w.pass(5, func() {
				w.serve(0, 0, 10, 0, time.Millisecond)
				w.keys.counts.Home += 10
			})
			got := w.described().Problems
			if suggested := len(got) == 1 && got[0].Code == "keys_spreading"; suggested != c.want {
				t.Errorf("%s: problems = %v, want the remark: %v", name, got, c.want)
			}
			if alarms := w.look("p0").Problems; len(alarms) > 0 {
				t.Errorf("%s: the view has the problems %v, want none", name, alarms)
			}
			w.pass(15)
			if got := w.described().Problems; len(got) > 0 {
				t.Errorf("%s: problems after the traffic has ended = %v, want none", name, got)
			}
		})
	}
}
