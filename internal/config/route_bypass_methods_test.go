package config

import (
	"strings"
	"testing"
)

func TestRestrictionOfMethodsThatAPostEvadesIsAnError(t *testing.T) {
	const office, rest = "allow: 10.0.0.0/8, pool: app }, ", "{ pool: app }"
	const writes, users = "{ match: { methods: [ PUT, DELETE ] }, ", "{ match: { path: /users/*, methods: DELETE }, "
	const login = "auth: { pool: other, path: /check }, pool: app }"
	for routes, want := range map[string]string{ // the route that the error names, or ""
		writes + office + rest:                                                                                      "routes[1]",
		writes + "respond: 405 }, " + rest:                                                                          "routes[1]",
		writes + login + ", " + rest:                                                                                "routes[1]",
		"{ match: { path: /inbox, methods: get }, " + office + rest:                                                 "routes[1]",
		writes + office + "{ match: { path: /users/* }, pool: app }":                                                "routes[1]",
		writes + office + "{ match: { host: b.test }, pool: app }":                                                  "routes[1]",
		writes + office + "{ allow: 0.0.0.0/1, pool: app }":                                                         "routes[1]",
		writes + office + "{ " + publicMark + ", pool: app }":                                                       "routes[1]",
		writes + office + "{ " + login:                                                                              "routes[1]",
		writes + office + "{ match: { path: /find, methods: POST }, pool: app }, " + rest:                           "routes[2]",
		writes + office + "{ match: { listener: web, methods: POST }, pool: app }, " + rest:                         "routes[2]",
		users + office + "{ match: { path: /users/* }, pool: other }, " + rest:                                      "routes[2]",
		users + office + "{ match: { path: /v1/* }, rewrite: /*, pool: app }":                                       "routes[1]",
		"{ match: { host: [ a.test, b.test ], methods: PUT }, " + office + "{ match: { host: b.test }, pool: app }": "routes[1]",

		users + office + "{ match: { path: /v1/* }, rewrite: /*, pool: app }, { respond: 404 }": "routes[1]",
		users + office + "{ match: { path: /users/*, methods: POST }, pool: other }, " + rest:   "routes[2]",
		users + office + "{ match: { path: /users/*, methods: POST }, respond: 405 }, " + rest:  "routes[2]",

		"{ match: { path: /hook, methods: GET }, respond: 405 }, " + rest:                                 "",
		writes + office + "{ match: { methods: [ GET, POST, PUT, PATCH, DELETE, OPTIONS ] }, pool: app }": "",
		"{ match: { methods: [ POST, DELETE ] }, " + office + rest:                                        "",
		writes + office + "{ match: { methods: POST }, pool: app }, " + rest:                              "",
		writes + office + "{ match: { methods: [ GET, POST ] }, pool: app }":                              "",
		writes + office + "{ match: { methods: POST }, respond: 403 }, " + rest:                           "",
		writes + office + "{ allow: 10.1.0.0/16, pool: app }":                                             "",
		writes + "rate: 5/s, " + office + "{ allow: 10.0.0.0/8, pool: app }":                              "",
		writes + office + "{ pool: other }":                                                               "",
		writes + "rate: 5/s, pool: app }, " + rest:                                                        "",
		"{ match: { methods: [ TRACE, PURGE ] }, " + office + rest:                                        "",
		users + office + "{ match: { path: /blog/* }, pool: app }":                                        "",
		users + office + "{ match: { path: /users/*, methods: POST }, pool: app }, " + rest:               "",
		users + office + "{ match: { path: /v1/* }, rewrite: /blog/*, pool: app }":                        "",
		"{ match: { path: /users/me }, pool: app }, " + users + office + "{ respond: 404 }":               "",
		"{ match: { host: a.test, methods: PUT }, " + office + "{ match: { host: b.test }, pool: app }":   "",
	} {
		got := bypassOf(t, routes)
		if (got == "") != (want == "") || (want != "" && !strings.Contains(got, "give "+want+" and each other open route")) {
			t.Errorf("routes %s: error %q, want one for the POSTs of %q", routes, got, want)
		}
	}
}
