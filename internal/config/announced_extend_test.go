package config

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"roost/internal/config/changes"
	"roost/internal/core"
	"roost/internal/plan/announcements"
	"roost/internal/testkit/budgettest"
)

const (
	payToken = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFE="

	announcingConfig = `
gossip: { key: pay.token, member: lb }
state: state
admin: "off"
listeners:
  web: { address: ":80" }
  inner: { address: ":81" }
  raw: { address: ":443", protocol: tcp }
announced:
  - { domains: "*.example.com", listener: [ web, raw ] }
  - { domains: pay.example.com, listener: web, token: pay.token, pool: { limits: { head_timeout: 5m } } }
  - { domains: "*.internal", listener: inner }
routes:
  - { name: own, match: { listener: web, host: own.example.com }, pool: site }
  - { name: acme, match: { listener: web, path: "/.well-known/*" }, pool: site }
  - { name: rest, match: { listener: web }, pool: site }
pools:
  site: { nodes: [ "10.0.0.1:80" ] }
`
)

// parseWithToken parses text beside a file pay.token, which has a byte order mark and CRLF, as on Windows.
func parseWithToken(t testing.TB, text string) (*core.Config, Diagnostics) {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "pay.token"), []byte("\ufeff"+payToken+"\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return Parse(filepath.Join(dir, "roost.yaml"), []byte(text))
}

func baseOf(t testing.TB, text string) *Base {
	t.Helper()
	cfg, diags := parseWithToken(t, text)
	if len(diags) > 0 {
		t.Fatalf("diagnostics %v, want none", diags)
	}
	return NewBase(cfg)
}

// announcers reads lines of "NUMBER SERVICE DOMAINS [OPTION...]", the oldest first. The agent is appNUMBER at 10.1.0.NUMBER.
func announcers(lines ...string) (all []core.Announcer) {
	for i, line := range lines {
		f := strings.Fields(line)
		by := core.Announcer{Member: core.Member{ID: core.MemberID("app" + f[0]), Addr: "10.1.0." + f[0] + ":7946"}, Reachable: true}
		a := core.Announcement{Service: core.ServiceID(f[1]), Domains: strings.Split(f[2], ","), Protocol: "http", Addr: "10.1.0." + f[0] + ":80", Weight: core.WeightOne, Since: int64(i)}
		for _, option := range f[3:] {
			switch name, value, _ := strings.Cut(option, "="); name {
			case "signed":
				a.Signature = announcements.Sign(&a, "roost", core.Secret(payToken+value))
			case "at":
				a.Addr = value
			case "key":
				a.Key = value
			case "down":
				a.Down = "connection refused"
			case "draining":
				a.Draining = 1
			case "sleeps":
				a.Sleeps = true
			case "silent":
				by.Reachable = false
			default:
				a.Protocol = name
			}
		}
		by.Services = []core.Announcement{a}
		all = append(all, by)
	}
	return all
}

func describeOutcome(x *Extended) (lines []string) {
	for _, s := range x.Status {
		if len(s.Domains) > 0 {
			line := fmt.Sprintf("%s %s:", s.ID, strings.Join(s.Domains, ","))
			for _, n := range x.Nodes[s.ID] {
				if line += " " + strings.TrimSuffix(strings.TrimPrefix(n.Addr, "10.1.0."), ":80"); n.Holds != nil {
					line += "(held)"
				}
				if n.Sleeps {
					line += "(unprobed)"
				}
			}
			lines = append(lines, line)
		}
		for _, l := range s.LeftOut {
			lines = append(lines, fmt.Sprintf("%s from %s: %s", l.Name, l.From, l.Reason))
		}
	}
	return lines
}

func TestRejectedAnnouncementIsReportedAndAffectsNoOthers(t *testing.T) {
	base := baseOf(t, announcingConfig)
	good := []string{"3 shop shop.example.com", "5 shop shop.example.com", "6 pay pay.example.com,cash.example.com signed"}
	before := base.Extend(announcers(good...))
	for line, want := range map[string]string{
		"7 admin admin.example.net":                   `admin.example.net from app7: no rule of "announced" allows this name`,
		"7 top example.com":                           `example.com from app7: no rule of "announced" allows this name`,
		"7 near notexample.com":                       `notexample.com from app7: no rule of "announced" allows this name`,
		"7 shop shop.example.com tcp":                 "shop from app7: uses protocol tcp; app3 and app5 announce http and take precedence",
		"7 shop blog.example.com":                     "shop from app7: announces blog.example.com; app3 and app5 announce shop.example.com and take precedence",
		"7 store shop.example.com":                    "shop.example.com from app7: this name is already used by service shop",
		"7 pay pay.example.com":                       "pay.example.com from app7: this name needs a token, and the service has none",
		"7 pay pay.example.com signed=x":              "pay.example.com from app7: the service's token is not valid for this name",
		"7 pay pay.example.com signed at=10.9.9.9:80": "pay.example.com from app7: the service's token is not valid for this name",
		"7 pay cash.example.com":                      "pay from app7: lacks the token for pay.example.com, which is a name of this service",
		"7 all *.example.com":                         "*.example.com from app7: this wildcard covers pay.example.com, which needs a token of its own",
		"7 site a.example.com":                        "site from app7: the configuration already has a pool with this name",
		"7 a own.example.com":                         "own.example.com from app7: configured route own matches its requests first",
		"7 a a.internal tcp":                          "a.internal from app7: no listener of the matching rule accepts tcp",
		"7 a a.example.com udp":                       `a from app7: protocol "udp" is not one of http, h2c, tcp`,
		"7 a PAY.example.com":                         `a from app7: "PAY.example.com" is not a valid lower-case domain`,
		"7 a;b a.example.com":                         `a;b from app7: "a;b" is not a valid name: use letters and digits, and - _ . after the first character`,
		"7 a a.example.com tcp key=path":              `a from app7: the key "path" applies only to HTTP, but listener raw has protocol: tcp`,
		"7 a a.example.com at=169.254.169.254:80":     "a from app7: 169.254.169.254:80 is a link-local or metadata address, which could expose credentials",
		"7 a a.example.com at=127.0.0.1:7070":         "a from app7: 127.0.0.1:7070 is a loopback address, which would point at each balancer's own machine",
		"7 a a.example.com at=0.0.0.0:7070":           `a from app7: "0.0.0.0:7070" is not a unicast IP address with a port`,
		"7 a a.example.com at=unix:/run/a.sock":       `a from app7: "unix:/run/a.sock" is not a unicast IP address with a port`,
	} {
		after := base.Extend(announcers(append(slices.Clone(good), line)...))
		news := slices.DeleteFunc(describeOutcome(after), func(l string) bool { return slices.Contains(describeOutcome(before), l) })
		if !slices.Equal(news, []string{want}) {
			t.Errorf("new status lines after announcement %q:\n got %q\nwant %q", line, news, want)
		}
		if !reflect.DeepEqual(after.Config(), before.Config()) || after.Listings(&before.Outcome) != nil {
			t.Errorf("the rejected announcement %q changed the configuration or the nodes", line)
		}
	}
}

func TestAnnouncedKeyDoesNotExpandVariables(t *testing.T) {
	t.Setenv("ANNOUNCED_KEY", "path")
	base := baseOf(t, announcingConfig)
	for key, want := range map[string]int{"path": 1, "${ANNOUNCED_KEY}": 0} {
		if x := base.Extend(announcers("1 a a.internal key=" + key)); len(x.Nodes["a"]) != want {
			t.Errorf("announcement with the key %s: %q, want %d nodes", key, describeOutcome(x), want)
		}
	}
}

func TestSelectionOfAnnouncedNodes(t *testing.T) {
	base := baseOf(t, announcingConfig)
	for name, c := range map[string][2]string{
		"down is not listed":   {"1 a a.internal|2 a a.internal down", "a a.internal: 1"},
		"all are down":         {"1 a a.internal down", "a a.internal:"},
		"one drains":           {"1 a a.internal draining|2 a a.internal", "a a.internal: 1(held) 2"},
		"the last one drains":  {"1 a a.internal draining|2 a a.internal down", "a a.internal: 1"},
		"a service is renamed": {"1 a a.internal draining|1 b a.internal", "b a.internal: 1"},
		"a new agent":          {"1 a a.internal down silent|2 a a.internal at=10.1.0.1:80", "a a.internal: 1"},
		"sleeping services":    {"1 a a.internal sleeps|2 a a.internal sleeps silent", "a a.internal: 1(unprobed) 2"},
		"a name is being added": {"1 a a.internal|2 a a.internal,b.internal",
			"a a.internal: 1 2|b.internal from app2: most agents of service a must announce this name first"},
		"most have added it": {"1 a a.internal|2 a a.internal,b.internal|3 a a.internal,b.internal", "a a.internal,b.internal: 1 2 3"},
		"a token beats age": {"1 pay a.internal|3 pay pay.example.com signed",
			"pay pay.example.com: 3|pay from app1: announces a.internal; app3 announces pay.example.com and takes precedence"},
		"an invalid key is not counted": {"1 a a.internal key=bytes[0:8]|2 a a.internal",
			`a a.internal: 2|a from app1: the key "bytes[0:8]" applies only to TCP connections, but listener inner has protocol: http`},
	} {
		if got := strings.Join(describeOutcome(base.Extend(announcers(strings.Split(c[0], "|")...))), "|"); got != c[1] {
			t.Errorf("%s:\n got %s\nwant %s", name, got, c[1])
		}
	}
}

func TestAnnouncedRoutesPrecedeFallbacksNarrowestFirst(t *testing.T) {
	x := baseOf(t, announcingConfig).Extend(announcers("1 a *.x.example.com,a.example.com,a.internal key=header:tenant", "2 b *.y.x.example.com h2c",
		"3 rest z.y.x.example.com", "4 pay pay.example.com signed", "5 db a.example.com tcp"))
	cfg := x.Config()
	var got []string
	for _, l := range cfg.Listeners {
		for _, r := range l.Routes {
			got = append(got, fmt.Sprintf("%s %s %s", l.Name, r.Name, cfg.Pools[r.Pool].ID))
		}
	}
	want := "web own site, web acme site, web a a, web pay pay, web rest-2 rest, web b b, web a-3 a, web rest site, inner a-2 a, raw db db"
	if strings.Join(got, ", ") != want || !cfg.Listeners[2].NeedsSNI || !slices.Equal(cfg.Listeners[0].FieldNames, []string{"tenant"}) {
		t.Errorf("routes by listener:\n got %q\nwant %s\nwant also that listener raw reads SNI, and web the header tenant", got, want)
	}
	checkEffectiveConfiguration(t, x)
	checkEffectiveConfiguration(t, baseOf(t, `{ gossip: { key: pay.token, member: lb }, state: state, admin: "off", announced: { domains: "*" } }`).Extend(announcers("1 a a.org")))
}

// checkEffectiveConfiguration checks that the output of 'roost config show' is equivalent to the served configuration.
func checkEffectiveConfiguration(t *testing.T, x *Extended) {
	t.Helper()
	again, diags := Parse("shown.yaml", x.Effective())
	if again == nil {
		t.Fatalf("the effective configuration is rejected: %v\n%s", diags, x.Effective())
	}
	if lines := changes.Between(x.Config(), again); lines != nil {
		t.Errorf("the effective configuration differs from the served one: %q", lines)
	}
}

func TestTheOrderOfAnnouncementsDoesNotMatter(t *testing.T) {
	base := baseOf(t, announcingConfig)
	rnd := rand.New(rand.NewPCG(1, 2))
	one := func(words ...string) string { return words[rnd.IntN(len(words))] }
	domain := func() string {
		return one("a.example.com", "b.example.com", "*.c.example.com", "pay.example.com", "a.internal", "a.org")
	}
	for range 200 {
		var lines []string
		for i := range 12 {
			lines = append(lines, fmt.Sprintf("%d %s %s,%s %s %s", i+1, one("a", "b", "c"), domain(), domain(), one("", "", "tcp", "h2c", "key=host", "at=10.1.0.1:80"), one("", "signed", "down", "draining")))
		}
		all := announcers(lines...)
		for i := range all {
			all[i].Services[0].Since = rnd.Int64N(3)
		}
		first := base.Extend(all)
		rnd.Shuffle(len(all), reflect.Swapper(all))
		if second := base.Extend(all); !reflect.DeepEqual(first.Outcome, second.Outcome) || !reflect.DeepEqual(first.Config(), second.Config()) {
			t.Fatalf("the outcome of the announcements %q depends on their order:\n%q\n%q", lines, describeOutcome(first), describeOutcome(second))
		}
	}
}

func TestNewestServiceIsLeftOutAtALimit(t *testing.T) {
	// With four pools and three routes, the limit on pools is reached first.
	config := strings.NewReplacer(`"/.well-known/*" }, pool: site`, `"/.well-known/*" }, pool: acme`, "site: {", "site: { fallback: a,").Replace(announcingConfig) +
		"  acme: { nodes: 10.0.0.1:80, fallback: b }\n  a: { nodes: 10.0.0.1:80 }\n  b: { nodes: 10.0.0.1:80 }\n"
	for format, n := range map[string]int{"1 s%d s%[1]d.internal key=header:h%[1]d": core.MaxRouteFields, "1 s%d s%[1]d.internal": maxPools - 4} {
		var lines []string
		for i := n; i >= 0; i-- {
			lines = append(lines, fmt.Sprintf(format, i))
		}
		if x := baseOf(t, config).Extend(announcers(lines...)); len(x.Applications) != n || x.Status[0].ID != "s0" || len(x.Status[0].LeftOut) != 1 {
			t.Errorf("%s: %d services are served, want %d; first status %+v, want s0 left out", format, len(x.Applications), n, x.Status[0])
		}
	}
}

func TestASignatureIsNotCheckedAgainForEachDomain(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	base := baseOf(t, strings.Replace(announcingConfig, "domains: pay.example.com", `domains: "*.pay.org"`, 1))
	work := func(n int) float64 {
		var domains []string
		for i := range n {
			domains = append(domains, fmt.Sprintf("d%d.pay.org", i))
		}
		all := announcers("1 pay " + strings.Join(domains, ",") + " signed")
		return testing.AllocsPerRun(1, func() {
			if len(base.Extend(all).Applications) != 1 {
				t.Error("the signed service is not served")
			}
		})
	}
	if few, many := work(announcements.MaxDomains/10), work(announcements.MaxDomains); many > 20*few {
		t.Errorf("ten times the domains take %v allocations instead of %v, want at most 20 times as many", many, few)
	}
}

// Clients of SMTP or MySQL wait for the server's greeting, and would hang.
func TestListenerWaitsForSNIOnlyIfConfigured(t *testing.T) {
	const text = `
gossip: { key: pay.token, member: lb }
state: state
admin: "off"
listeners:
  mail: { address: ":25", protocol: tcp }
  named: { address: ":443", protocol: tcp }
  spare: { address: ":444", protocol: tcp }
routes: [ { match: { listener: named, host: own.org }, pool: p }, { match: { listener: mail }, pool: p } ]
pools: { p: { nodes: [ "10.0.0.1:25" ] } }
announced: { domains: "*"%s }`
	for rule, want := range map[string]string{"": "named spare", ", listener: [ mail, spare ]": "mail named spare"} {
		x := baseOf(t, fmt.Sprintf(text, rule)).Extend(announcers("1 a a.org tcp"))
		var wait []string
		for _, l := range x.Config().Listeners {
			if l.NeedsSNI {
				wait = append(wait, l.Name)
			}
		}
		if got := strings.Join(wait, " "); got != want {
			t.Errorf("with rule %q: listeners that wait for SNI = %q, want %q", rule, got, want)
		}
	}
}

func TestAnnouncedRuleErrors(t *testing.T) {
	const gossip = "gossip: { key: pay.token, member: lb }\n"
	for text, want := range map[string]string{
		`announced: [ { domains: a.org } ]`:                                        "announced services need gossip, which is off on this balancer",
		gossip + `announced: [ { domains: a.org }, { domains: A.org. } ]`:          `"a.org" appears twice`,
		gossip + `announced: [ { domains: [] } ]`:                                  "no domain is given",
		gossip + `announced: [ { domains: a.org, listener: wbe } ]`:                `there is no listener "wbe"`,
		gossip + `announced: [ { domains: a.org, token: none.token } ]`:            "the token cannot be read",
		gossip + `announced: [ { domains: a.org, token: [] } ]`:                    "no token is given",
		gossip + `announced: [ { domains: a.org, token: } ]`:                       "no token is given",
		gossip + `announced: [ { domains: a.org, pool: { nodes: 10.0.0.1:80 } } ]`: "only the nodes that agents announce",
	} {
		if cfg, diags := parseWithToken(t, text); cfg != nil || len(diags) != 1 || !strings.Contains(diags[0].Message, want) {
			t.Errorf("%s: diagnostics %v, want one error with %q", text, diags, want)
		}
	}
}

func FuzzAnnouncement(f *testing.F) {
	for _, odd := range []string{"", `"`, "{}", ";", "${HOME}", "\x00", "\r\n", "\xff", ",", strings.Repeat("a", 10_000)} {
		f.Add("a"+odd, "a.example.com", "http", "", "10.1.0.7:80")
		f.Add("true", "a"+odd+".example.com", "tcp", "", "[fd00::1]:80")
		f.Add("a", "a.example.com", "h2c", "{header:a}"+odd, "10.1.0.7:80")
		f.Add("a", "a.example.com", "http", "none", "[fd00::1%"+odd+"]:80")
	}
	base := baseOf(f, announcingConfig)
	f.Fuzz(func(t *testing.T, name, domain, protocol, key, addr string) {
		all := announcers("3 shop shop.example.com", "7 x x")
		a := &all[1].Services[0]
		a.Service = core.ServiceID(name)
		a.Domains = []string{domain, domain}
		a.Protocol = protocol
		a.Key = key
		a.Addr = addr
		x := base.Extend(all)
		if len(x.Nodes["shop"]) == 0 {
			t.Error("the fuzzed announcement displaced the valid service shop")
		}
		for _, line := range describeOutcome(x) {
			if len(line) > 2000 || strings.ContainsAny(line, "\x00\r\n\x1b") {
				t.Errorf("status line %q is longer than 2000 bytes, or has a control character", line)
			}
		}
		checkEffectiveConfiguration(t, x)
	})
}
