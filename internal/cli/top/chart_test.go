package top

import (
	"strings"
	"testing"
	"time"

	"roost/internal/admin/api"
)

func TestChartDrawsTheStepInProgressToScale(t *testing.T) {
	now := time.Unix(1000, 0)
	for age, want := range map[time.Duration]int{time.Second: 1, 15 * time.Second: 5, 30 * time.Second: 10} {
		s := &state{view: &api.View{Time: now, History: api.History{StepSeconds: 30, Start: now.Add(-age), Rate: []float64{1}, RateCeiling: 1}}}
		if got := strings.Count(s.rateSeries().chart(104, 4)[1].String(), "█"); got != want {
			t.Errorf("%v after the start, %d of 100 columns are filled, want %d", age, got, want)
		}
	}
}

func TestPoolScreenShowsRouteKeys(t *testing.T) {
	const keys = "Route app: key header:X-User."
	var b strings.Builder
	if err := Print(&b, &api.View{Pool: "app", RouteKeys: keys}); err != nil || !strings.Contains(b.String(), keys) {
		t.Errorf("Print = %v, want the line %q in:\n%s", err, keys, &b)
	}
}
