package changes

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

// eachPart panics for a field without a valid tag, so this configuration has a part of each kind.
func TestEachFieldHasATagAndEachCustomSettingAText(t *testing.T) {
	types := map[string]any{"process": core.Config{}, "gossip": core.Gossip{}, "listener": core.Listener{}, "route": core.Route{},
		"pool": core.Pool{}, "node": core.Node{}, "pin": core.PinIntent{}, "announced": core.AnnounceRule{}, "service": core.Service{},
		"render": core.Render{}, "admin": core.Admin{}, "log": core.Log{}, "tracing": core.Tracing{}, "cluster": struct{}{}}
	cfg := &core.Config{Listeners: make([]core.Listener, 1), Routes: []*core.Route{{}}, Announced: make([]core.AnnounceRule, 1),
		Pools:    []core.Pool{{Intent: core.Intent{Nodes: make([]core.Node, 1), Pins: make([]core.PinIntent, 1)}}},
		Services: make([]core.Service, 1), Render: make([]core.Render, 1)}
	eachPart(cfg, true, func(p part) {
		count := map[string]int{}
		for _, s := range p.settings {
			if count[s.name]++; count[s.name] > 1 {
				t.Errorf("%s has two settings named %q", p.kind, s.name)
			}
		}
		for _, f := range fieldsOf(reflect.TypeOf(types[p.kind]), field{}) {
			if count[f.name] == 0 {
				t.Errorf("%s has no text for the custom setting %q", p.kind, f.name)
			}
		}
	})
}

// laterPool is a pool of a future release.
type laterPool struct {
	Pool   core.Pool     `setting:""`
	Linger time.Duration `setting:"limits.linger"`
	Mode   uint8         `setting:"mode,words=off|on|auto"`
	Device string        `setting:"device,local"`
	Auth   *laterAuth    `setting:"auth"`
	Rules  []laterAuth   `setting:"rules"`
}

type laterAuth struct {
	Keys map[string]core.Secret `setting:"keys"`
}

func TestNewFieldAffectsTheDigestOnlyWhenNotZero(t *testing.T) {
	partOf := func(v any) part { return newPart("pool", "p", tags{}.settings(v, poolSettings(&core.Pool{})...)) }
	digestOfPart := func(p part) core.Digest { return digestOf(func(visit func(part)) { visit(p) }) }
	before := digestOfPart(partOf(&core.Pool{}))
	zero := partOf(&laterPool{})
	auth := laterAuth{map[string]core.Secret{"a": core.Secret("hush")}}
	hidden := "[a=" + core.Secret("hush").Fingerprint() + "]"
	seen := map[core.Digest]bool{before: true}
	for _, c := range []struct {
		pool     laterPool
		changes  string
		inDigest bool
	}{
		{laterPool{Rules: make([]laterAuth, 2)}, "", false},
		{laterPool{Linger: time.Second}, "limits.linger 0s → 1s", true},
		{laterPool{Mode: 2}, "mode off → auto", true},
		{laterPool{Device: "eth0"}, "device none → eth0", false},
		{laterPool{Auth: &laterAuth{}}, "auth false → true", true},
		{laterPool{Auth: &auth}, "auth false → true; auth.keys none → " + hidden, true},
		{laterPool{Rules: []laterAuth{{}, auth}}, "rules.keys none → [none " + hidden + "]", true},
	} {
		p := partOf(&c.pool)
		var changes []string
		for i, s := range p.settings {
			if was := zero.settings[i]; was.value != s.value {
				changes = append(changes, fmt.Sprint(s.name, " ", change(was.value, s.value)))
			}
		}
		if got := strings.Join(changes, "; "); got != c.changes {
			t.Errorf("the changes are %q, want %q", got, c.changes)
		}
		digest := digestOfPart(p)
		if (c.inDigest && seen[digest]) || (!c.inDigest && digest != before) {
			t.Errorf("change %q: digest %v, want a new digest: %t (without the change it is %v)", c.changes, digest, c.inDigest, before)
		}
		seen[digest] = true
		slices.Reverse(p.settings)
		if digestOfPart(p) != digest {
			t.Errorf("%q: the digest depends on the order of the fields", c.changes)
		}
	}
}
