package config

import (
	"strings"
	"testing"
)

func TestDoubtfulConditionIsAnErrorOnARestrictedRoute(t *testing.T) {
	for match, isError := range map[string]bool{
		"methods: [ POST, DELTE ]":           true,
		`query: { debug: "*" }`:              true,
		`headers: { User-Agent: "^curl" }`:   true,
		`json: { /model: big }`:              true,
		`json: { model: "big*" }`:            true,
		`path_regex: '^/%61dmin'`:            true,
		`path: "/users/(admin)/edit"`:        true,
		`path: !!str "/chunks/(admin)/a.js"`: false,
		`path: /api//admin/*`:                false,
		"methods: [ PURGE, LOCK, MKCOL, MOVE, COPY, REPORT, SEARCH, TRACK, BAN, QUERY ]": false,
	} {
		for rules, restricts := range map[string]bool{"allow: 10.0.0.0/8, pool: app": true, "respond: 403": true, "pool: login": false, "rate: 5/s, pool: app": false} {
			cfg, got := parseWithUsers(t, localListener, "{ match: { "+match+" }, "+rules+" }, { pool: app }")
			if want := isError && restricts; (cfg == nil) != want || strings.Contains(got, "!!str") != want || (isError && got == "") {
				t.Errorf("match { %s } with %s: diagnostics %q, want an error that names !!str: %t", match, rules, got, want)
			}
		}
	}
}
