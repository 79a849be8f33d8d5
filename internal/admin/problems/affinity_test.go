package problems

import (
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/observe/hitrate"
)

func TestKeyNotFoundWarnsOnlyOnStrongEvidence(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		like     core.Likeness
		in       core.KeySource
		count    int
		foundAgo time.Duration // 0 for never
		want     string
	}{
		{core.Respelled, core.FromCookie, 5, 0, "warn"},
		{core.Respelled, core.FromCookie, 4, 0, ""},
		{core.Respelled, core.FromCookie, 5, time.Second, ""},
		{core.Respelled, core.FromCookie, 5, time.Minute, "info"},
		{core.Respelled, core.FromQuery, 5, 0, "info"},
		{core.Respelled, core.FromQuery, 5, time.Minute, ""},
		{core.Similar, core.FromField, 5, 0, "warn"},
		{core.Similar, core.FromQuery, 5, 0, "info"},
		{core.Similar, core.FromQuery, 5, time.Minute, ""},
		{core.OtherLogin, core.FromCookie, 5, 0, "info"},
		{core.FromClient, 0, 20, 0, "info"},
		{core.FromClient, 0, 19, 0, ""},
		{core.FromClient, 0, 1000, time.Hour, ""},
	} {
		r := hitrate.KeylessRoute{Route: &core.Route{Name: "r", Keys: []core.KeyProgram{{Text: "cookie:sid"}}}}
		if c.foundAgo > 0 {
			r.FoundAt = mono.Of(now).Add(-c.foundAgo)
		}
		r.Misses[c.like] = hitrate.Misses{Count: c.count, Last: core.KeylessSample{Likeness: c.like, SentIn: c.in, Wanted: &core.KeyOp{From: core.FromCookie, Name: "sid"}}}
		f := finder{now: now}
		f.keysNotFound(&core.PoolStatus{ID: "p", Nodes: make([]core.NodeStatus, 2)}, &Affinity{Keyless: []hitrate.KeylessRoute{r}})
		var got []string
		for _, p := range f.found {
			got = append(got, p.Severity)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%+v: problems %v, want the severity %q", c, f.found, c.want)
		}
	}
}
