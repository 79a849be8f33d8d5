package core_test

import (
	"testing"

	"roost/internal/core"
)

func TestTriedNodesAreRememberedUpToTheLastTry(t *testing.T) {
	var tried core.Tried
	if tried.Has(0) || tried.RepeatAllowed() {
		t.Error("the zero value is not empty")
	}
	tried.AllowRepeat() // nothing to forgive
	for ref := range core.NodeRef(core.MaxTries + 2) {
		tried.Add(ref)
	}
	if tried.N != core.MaxTries || !tried.Has(0) || !tried.Has(core.MaxTries-1) || tried.Has(core.MaxTries) {
		t.Errorf("%+v", tried)
	}
	tried.AllowRepeat()
	if tried.N != core.MaxTries || tried.Has(core.MaxTries-1) || !tried.RepeatAllowed() {
		t.Errorf("after one was forgiven: %+v", tried)
	}
}
