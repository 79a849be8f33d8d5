package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestKeysThatGiveNoAffinityGetAWarning(t *testing.T) {
	for _, c := range []struct{ routes, pool, want string }{
		{"{ name: all }", "keeps: sessions", "each path is a session"},
		{"{ key: path }", "keeps: sessions", ""},
		{"{ name: all }", "keeps: rooms", ""},
		{`{ match: { path: /ws/* } }, { key: "query:room" }`, "keeps: rooms", "miss the rooms"},
		{`{ match: { path: /ws/* }, key: none }, { key: "query:room" }`, "keeps: rooms", ""},
		{`{ key: "header:Cookie" }`, "keeps: sessions", "write cookie:NAME"},
		{`{ key: { from: "header:Cookie", regex: "id=([0-9]+)" } }`, "keeps: sessions", ""},
		{`{ key: "header:Sec-WebSocket-Key" }`, "keeps: rooms", "is random"},
	} {
		cfg, diags := parse("roost.yaml", []byte(fileWith(c.routes, c.pool)), testSystem(t))
		if cfg == nil || len(diags) != min(len(c.want), 1) || !strings.Contains(fmt.Sprint(diags), c.want) {
			t.Errorf("%s with %s: diagnostics %v, want the warning %q", c.routes, c.pool, diags, c.want)
		}
	}
}
