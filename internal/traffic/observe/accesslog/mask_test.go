package accesslog

import (
	"encoding/json"
	"fmt"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/route"
)

func TestCredentialsAreHashed(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	hash := &core.Hash{Algo: core.SipHash13, Key: [16]byte{1}}
	hidden := func(s string) string { return fmt.Sprintf("#%08x", uint64(hash.Sum([]byte(s)))>>32) } // as in roost top
	token, _ := route.ParseToken("query:t")
	key, _ := route.ParseKey("jwt:sub", route.Scope{Token: token})
	r := full()
	r.Route.Keys = []core.KeyProgram{key}
	route.AddPattern(&r.Route.Match, "/reset/{token}/*")
	r.Key = []byte("k")
	r.Target = "/reset/a/b?Access_%74oken=c&page=2&t=d&api_key=&sid"
	r.Referer = "https://h/?x=1&password=e"
	masked := "/reset/" + hidden("a") + "/b?Access_%74oken=" + hidden("c") + "&page=2&t=" + hidden("d") + "&api_key=&sid"
	type fields struct{ Key, Target, Referer string }
	for show, want := range map[core.ShowKeys]fields{
		core.ShowKeysAuto: {hidden("k"), masked, "https://h/?x=1&password=" + hidden("e")},
		core.ShowKeysAll:  {"k", r.Target, r.Referer},
	} {
		var got fields
		mask := Mask{Show: show, Hash: hash}
		line := make([]byte, 0, maxLine)
		if err := json.Unmarshal(appendLine(line, r, "web", mask), &got); err != nil || got != want {
			t.Errorf("Show=%v: the line decodes to %+v, %v; want %+v", show, got, err, want)
		}
		if n := testing.AllocsPerRun(10, func() { appendLine(line, r, "web", mask) }); n != 0 {
			t.Errorf("appendLine with Show=%v: %v allocations, want 0", show, n)
		}
	}
}
