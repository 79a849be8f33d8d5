package route

import (
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/pick/sticky"
)

// SpareCookie returns the value of the spare for the route's StickyCookie, or "", and the index of that cookie's key.
func SpareCookie(rt *core.Route, r *core.Request) (value string, index int) {
	for i := range rt.Keys {
		if k := &rt.Keys[i]; CookieOf(k) != "" && k.Regexp == nil {
			return spareOf(field(r, k.Ops[0].Index), k.Ops[0].Name), i
		}
	}
	return "", -1
}

func spareOf(cookies, name string) string {
	for cookies != "" {
		var pair string
		pair, cookies, _ = strings.Cut(cookies, ";")
		sent, value, _ := strings.Cut(pair, "=")
		main, isSpare := strings.CutSuffix(strings.Trim(sent, " \t"), sticky.SpareSuffix)
		if value = strings.Trim(value, " \t\""); isSpare && main == name && sticky.IsValue(value) {
			return value
		}
	}
	return ""
}
