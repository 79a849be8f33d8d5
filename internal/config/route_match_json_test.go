package config

import (
	"reflect"
	"strings"
	"testing"

	"roost/internal/core"
)

func TestJSONConditionsSurviveTheEffectiveConfiguration(t *testing.T) {
	cfg, found := parse("roost.yaml", []byte(onePool+`routes:
  - match: { json: { model: [ big, "big:latest", false ], stream: True, a.0: , b: "", c: "false", d: "7", e: "True", f: false } }
`), testSystem(t))
	if len(found) > 0 {
		t.Fatalf("diagnostics %+v, want none", found)
	}
	want := []core.MemberMatch{
		{Path: "model", Values: []string{"big", "big:latest"}, Absent: true}, {Path: "stream", Values: []string{"true"}},
		{Path: "a.0", Any: true}, {Path: "b", Any: true}, {Path: "c", Values: []string{"false"}}, {Path: "d", Values: []string{"7"}},
		{Path: "e", Values: []string{"True"}}, {Path: "f", Absent: true},
	}
	if got := cfg.Routes[0].Match.JSON; !reflect.DeepEqual(got, want) {
		t.Errorf("JSON conditions = %+v, want %+v", got, want)
	}
	again, found := parse("roost.yaml", cfg.Effective, testSystem(t))
	if len(found) > 0 || !reflect.DeepEqual(again.Routes[0].Match.JSON, want) {
		t.Errorf("the effective configuration has other JSON conditions, or the diagnostics %+v:\n%s", found, cfg.Effective)
	}
}

func TestMistakesInJSONConditionsAreExplained(t *testing.T) {
	for matches, want := range map[string]string{
		`model: big`:                                                       "json: { model: NAME }",
		`json: { model: [] }`:                                              "error: no value is given",
		`json: { a: { b: c } }`:                                            "a.NAME: VALUE",
		`json: { $.model: big }`:                                           "error: a JSON path must begin with a member name",
		`json: { "json:model": big }`:                                      "error: write the path without json:",
		`json: { model: [ [ a ] ] }`:                                       "error: ",
		`json: model`:                                                      "error: ",
		`json: { model: 3.10 }`:                                            "warning: a number is compared as text, so 3.10 matches",
		`json: { model: "llama*" }`:                                        "warning: this * is compared literally",
		`path: /* | json: { model: a }`:                                    "",
		`json: { model: a } | path: /*`:                                    "",
		`json: { a: x } | json: { b: x }`:                                  "",
		`json: { model: "" } | json: { model: false }`:                     "",
		`json: { model: a, n: b } | json: { model: a }`:                    "",
		`host: a, json: { model: a } | json: { model: [ a, b ] }`:          "",
		`path: /* | path: /v1/*, json: { model: a }`:                       "this route is never reached",
		`json: { model: "" } | json: { model: a }`:                         "this route is never reached",
		`json: { model: [ a, b ] } | json: { model: b, n: c }`:             "this route is never reached",
		`host: a, json: { model: a } | host: a, json: { model: [ b, a ] }`: `requests whose model is "a" never reach this route`,
	} {
		text := onePool + "routes:\n"
		for match := range strings.SplitSeq(matches, " | ") {
			text += "  - match: { " + match + " }\n"
		}
		_, found := parse("roost.yaml", []byte(text), testSystem(t))
		var got string
		for _, g := range found {
			got += string(g.Severity) + ": " + g.Message + "; " + g.Fix + "\n"
		}
		if !strings.Contains(got, want) || len(found) != min(len(want), 1) {
			t.Errorf("match %s: diagnostics %q, want %q", matches, got, want)
		}
	}
}
