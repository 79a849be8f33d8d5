package config

import "testing"

func TestKeyNameThatLooksLikeAnExpressionIsReported(t *testing.T) {
	const prefix = `routes: [ { key: "`
	for key, offset := range map[string]int{
		"{query:room|lower}": 11, "{host}/{header:X-Org|lower}": 20, "cookie:id|hash": 9, "{jwt:lower(sub)}": 10, "query:room=1": 10,
		"{query:ids[]}|{host}": -1, "jwt:cognito:groups": -1,
	} {
		cfg, found := parse("roost.yaml", []byte(oneCache+prefix+key+`" } ]`), testSystem(t))
		switch {
		case cfg == nil, offset < 0 && len(found) > 0:
			t.Errorf("key %s: diagnostics %+v; want it to load, with a warning: %t", key, found, offset >= 0)
		case offset >= 0 && (len(found) != 1 || found[0].Code != CodeKey || found[0].Col != len(prefix)+offset+1):
			t.Errorf("key %s: diagnostics %+v, want a warning at offset %d", key, found, offset)
		}
	}
}
