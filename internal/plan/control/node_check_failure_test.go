package control

import (
	"testing"

	"roost/internal/core"
)

func TestFailureThatAllNodesShareIsExplainedOnce(t *testing.T) {
	s := standalone(t, cacheConfig("abCd"))
	s.do(Configured{cacheConfig("abC", func(p *core.Pool) { p.Health.Fall = 2 })})
	want := func(when string, failure core.CheckFailure, logged int) {
		t.Helper()
		s.want("common failure "+when, s.poolStatus().CheckFailure, failure)
		s.wantLogged(" fix=", logged)
	}
	s.check("aab", checkGets404)
	want("while b is only degraded", "", 0)
	s.check("b", checkGets404)
	want("once both are unhealthy", core.CheckNotFound, 1)
	s.check("abc", checkGets404)
	want("after more checks", core.CheckNotFound, 1)
	s.check("a", checkTimesOut)
	want("when a times out", "", 1)
	s.check("a", checkIsRefused)
	want("when a refuses", "", 1)
	s.check("a", checkGets404)
	want("when both fail alike again", core.CheckNotFound, 2)
}
