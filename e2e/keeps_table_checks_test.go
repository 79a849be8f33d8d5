package e2e

import (
	"slices"
	"testing"
)

// keepsOutcome describes where the keys that existed before an event go. A path lists the nodes that have served a key since the
// event began, without repetitions in a row.
type keepsOutcome struct {
	text string
	all  func(v *keepsVisitor, path []string) bool // must hold for every key; may be nil
	some func(v *keepsVisitor, path []string) bool // must hold for at least one key; may be nil
	// newKeysOn is a node that must get at least one of the keys that begin after the event.
	newKeysOn string
}

func pathIs(path []string, node string) bool { return len(path) == 1 && path[0] == node }

// check compares the paths of a pool's keys with an outcome. For every outcome, no request may fail, and a new key must stay on
// its first node, which must be in service.
func (p *keepsPool) check(t *testing.T, want keepsOutcome) {
	errs := few{t: t}
	defer errs.close()
	for _, v := range slices.Concat(p.visitors, p.newcomers) {
		for _, err := range v.failures() {
			errs.Errorf("a request of key %s failed: %v", v.key, err)
		}
	}
	found := want.some == nil
	for _, v := range p.visitors {
		path := v.path()
		if len(path) == 0 || (want.all != nil && !want.all(v, path)) {
			errs.Errorf("%s was on %s and went to %v; want: %s", v.key, v.node, path, want.text)
			continue
		}
		found = found || want.some(v, path)
	}
	if !found {
		errs.Errorf("no key did as expected; want: %s", want.text)
	}
	reached := want.newKeysOn == ""
	for _, v := range p.newcomers {
		path := v.path()
		if len(path) != 1 || path[0] == p.site.outOfService {
			errs.Errorf("the new key %s went to %v; want one node that is in service", v.key, path)
		}
		reached = reached || pathIs(path, want.newKeysOn)
	}
	if !reached {
		errs.Errorf("node %s got none of %d new keys, want at least one", want.newKeysOn, len(p.newcomers))
	}
}
