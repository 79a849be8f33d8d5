package proxy

import (
	"testing"

	"roost/internal/core"
)

func TestRecordNamesTheNodeThatARetryLeft(t *testing.T) {
	eachKindOfSession(t, func(t *testing.T, s *site, _ core.NodeRef, cookie string) {
		s.begin(cookie)
		want := core.LeftNode{Node: s.x.Attempt.ID, Fault: core.FaultRefused}
		s.x.Sent = true
		s.x.End(core.StageHead, core.FaultReset, nil, s.now)
		s.choose()
		if got := s.x.Record.Left; got != (core.LeftNode{}) {
			t.Errorf("Left after a retry on the same node = %+v, want none", got)
		}
		s.x.End(core.StageConnect, core.FaultRefused, nil, s.now)
		s.setNode(s.x.Attempt.Node, core.AdminUp, core.Unhealthy)
		s.choose()
		if got := s.x.Record.Left; got != want {
			t.Errorf("Left = %+v, want %+v", got, want)
		}
	})
}
