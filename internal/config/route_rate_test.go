package config

import (
	"reflect"
	"strings"
	"testing"

	"roost/internal/traffic/rate"
)

func TestSpellingsOfRates(t *testing.T) {
	for text, want := range map[string]string{
		`12/s`: "12/s by client", `12/sec`: "12/s by client", `12 / Second`: "12/s by client", `10r/s`: "10/s by client", `30r/m`: "30/min by client",
		`200 / minute`: "200/min by client", `5 requests per 10 s`: "5/10s by client", `100rps`: "100/s by client", `60 RPM`: "60/min by client",
		`1_000/hour`: "1000/h by client", `3/day`: "3/day by client", `5/60s`: "5/min by client", `7/1m30s`: "7/1m30s by client",
		`[ 12/s, 200/min ]`:                    "12/s by client, 200/min by client",
		`{ limit: 100/s, by: Key, burst: 20 }`: "100/s by key (burst 20)",
		`[ 100/s, { limit: 100/s, by: key } ]`: "100/s by client, 100/s by key",
		`off`:                                  "", `false`: "", `none`: "", `[]`: "",
	} {
		cfg, found := parse("roost.yaml", []byte(oneCache+"routes: [ { key: \"query:org\", rate: "+text+" } ]"), testSystem(t))
		if cfg == nil || len(found) > 0 {
			t.Errorf("rate: %s: diagnostics %+v, want none", text, found)
			continue
		}
		var got []string
		for _, r := range cfg.Routes[0].Rates {
			got = append(got, rate.Describe(r))
		}
		if strings.Join(got, ", ") != want {
			t.Errorf("rate: %s parses as %q, want %q", text, got, want)
		}
		if again, found := parse("roost.yaml", cfg.Effective, testSystem(t)); again == nil || !reflect.DeepEqual(again.Routes[0].Rates, cfg.Routes[0].Rates) {
			t.Errorf("rate: %s: the effective configuration has other rates, or is rejected: %+v\n%s", text, found, cfg.Effective)
		}
	}
}

func TestMistakesInRatesAreExplained(t *testing.T) {
	for text, want := range map[string]string{
		`rate: 12`:                          `error: "12" is not a rate: it has no period; write for example 12/s`,
		`rate: 12/`:                         "it has no period",
		`rate: true`:                        "is ambiguous",
		`rate: `:                            "this is empty",
		`rate: 0.5/s`:                       `"0.5" is not a whole number; write for example 12/s, 200/min or 5/10s`,
		`rate: "1,000/s"`:                   "write 1000",
		`rate: 10MiB/s`:                     "is not a whole number",
		`rate: 0/s`:                         "would refuse everything; write off",
		`rate: 2000000/s`:                   "out of range (1 to 1000000)",
		`rate: 5/week`:                      "the period must be s, min, h, day or a duration such as 15m",
		`rate: 5/15min`:                     "a duration such as 15m",
		`rate: 5/M`:                         "the period must be",
		`rate: 5/100ms`:                     "out of range (a second to a day)",
		`rate: [ 1/s, 1/sec ]`:              "the limit 1/s by client appears twice",
		`rate: { by: key }`:                 `"limit" is missing`,
		`rate: { limit: 1/s, by: host }`:    `"host" is not one of client, key`,
		`rate: { limit: 1/s, burst: 0 }`:    "out of range",
		`rate: { limit: 1/day, burst: 31 }`: "takes more than 30 days to refill; write at most 30",
		`rate: { limit: 1/s, by: key }`:     "warning: the route has no key setting",
		`rate: { limit: 1/s, by: key }, key: none`:              "error: a route with key: none has no key",
		`rate: { limit: 1/s, by: key }, respond: 200`:           "error: a route with respond has no key",
		`rate: [ 1/s, 2/s, 3/s, 4/s, 5/s, 6/s, 7/s, 8/s, 9/s ]`: "the maximum is 8",
		`limit_req: 10r/s`: "write rate: 12/s",
	} {
		_, found := parse("roost.yaml", []byte(onePool+"routes: [ { "+text+" }, { match: { host: a } } ]"), testSystem(t))
		var got string
		for _, g := range found {
			if g.Path != "routes[1]" {
				got += string(g.Severity) + ": " + g.Message + "; " + g.Fix + "\n"
			}
		}
		if !strings.Contains(got, want) || strings.Count(got, "\n") != 1 {
			t.Errorf("%s: diagnostics %q, want one with %q", text, got, want)
		}
	}
}

func TestEffectiveConfigurationOmitsAnAbsentRate(t *testing.T) {
	if cfg, _ := parse("roost.yaml", []byte(onePool), testSystem(t)); strings.Contains(string(cfg.Effective), " rate:") {
		t.Errorf("the effective configuration has a rate, although none is set:\n%s", cfg.Effective)
	}
}
