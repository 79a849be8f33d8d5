package keyhint

import (
	"strings"
	"testing"

	"roost/internal/core"
)

func parts(text string) (core.KeySource, string) {
	kind, name, _ := strings.Cut(text, ":")
	return map[string]core.KeySource{"header": core.FromField, "cookie": core.FromCookie, "query": core.FromQuery}[kind], name
}

func TestLikenessOfNames(t *testing.T) {
	for _, c := range []struct {
		wanted, sent string
		want         core.Likeness
	}{
		{"cookie:jsessionid", "cookie:JSESSIONID", core.Respelled},
		{"header:x_session_id", "header:X-Session-Id", core.Respelled},
		{"query:room_id", "query:roomId", core.Respelled},
		{"header:room", "query:room", core.Respelled},
		{"header:X-User", "header:X-User-Id", core.Similar},
		{"header:Tenant", "header:X-Tenant", core.Similar},
		{"header:X-Tennant", "header:X-Tenant", core.Similar},
		{"header:X-Usre", "header:X-User", core.Similar},
		{"header:X-Usr", "header:X-User", core.Similar},
		{"header:X-Users", "header:X-User", core.Similar},
		{"header:X-Data", "header:Date", core.NoEvidence},
		{"header:X-User", "header:x-user", core.NoEvidence},
		{"header:X-User", "header:User-Agent", core.NoEvidence},
		{"header:X-User", "query:user", core.NoEvidence},
		{"query:room", "query:zoom", core.NoEvidence},
		{"query:room", "query:rooms", core.NoEvidence},
		{"cookie:sid", "cookie:_gid", core.NoEvidence},
		{"cookie:id", "cookie:", core.NoEvidence},
		{"cookie:" + strings.Repeat("a", 49), "cookie:" + strings.Repeat("A", 49), core.NoEvidence},
	} {
		var op core.KeyOp
		op.From, op.Name = parts(c.wanted)
		in, sent := parts(c.sent)
		var got core.Likeness
		if allocs := testing.AllocsPerRun(1, func() { got = Of(&op, in, sent) }); got != c.want || allocs > 0 {
			t.Errorf("Of(%s, %s) = %d with %v allocations, want %d with none", c.wanted, c.sent, got, allocs, c.want)
		}
	}
}

func TestLoginCookies(t *testing.T) {
	for name, want := range map[string]bool{"PHPSESSID": true, "connect.sid": true, "_app_session": true, "_gid": false, "sidebar": false, "csrftoken": false} {
		if got := IsLoginCookie(name); got != want {
			t.Errorf("IsLoginCookie(%s) = %t, want %t", name, got, want)
		}
	}
}
