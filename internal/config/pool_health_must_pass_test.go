package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestMustPassChangesOnlyDefaults(t *testing.T) {
	const file = "listeners: { web: { address: ':80' } }\nroutes: [ { key: none } ]\npools: { db: { nodes: [ 'a:1' ], health: { %s } } }\n"
	for settings, want := range map[string]string{
		"must_pass: false": "2 10s 5 10s",
		"must_pass: true":  "1 0s 0 0s",
		"must_pass: true, rise: 2, slow_start: 3s, burst: 4, eject: 5s": "2 3s 4 5s",
	} {
		h := readTwice(t, acmeSystem(t), fmt.Sprintf(file, settings)).Pools[0].Health
		if got := fmt.Sprint(h.Rise, h.SlowStart, h.Burst, h.Eject); got != want {
			t.Errorf("with %s, rise, slow_start, burst and eject are %s, want %s", settings, got, want)
		}
	}
	_, found := parseWithToken(t, fmt.Sprintf(file, "must_pass: true, probe: none"))
	if want := "must_pass needs a health check"; !strings.Contains(fmt.Sprint(found), want) {
		t.Errorf("with probe: none, got %v, want %q", found, want)
	}
}
