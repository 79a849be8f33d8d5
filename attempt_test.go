package roost_test

import (
	"testing"

	"roost"
)

func TestTriedNodesAreRememberedUpToTheLastTry(t *testing.T) {
	var tried roost.Tried
	if tried.Has(0) || tried.Forgave() {
		t.Error("the zero value is not empty")
	}
	tried.Forgive() // nothing to forgive
	for ref := range roost.NodeRef(roost.MaxTries + 2) {
		tried.Add(ref)
	}
	if tried.N != roost.MaxTries || !tried.Has(0) || !tried.Has(roost.MaxTries-1) || tried.Has(roost.MaxTries) {
		t.Errorf("%+v", tried)
	}
	tried.Forgive()
	if tried.N != roost.MaxTries || tried.Has(roost.MaxTries-1) || !tried.Forgave() {
		t.Errorf("after one was forgiven: %+v", tried)
	}
}
