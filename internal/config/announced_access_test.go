package config

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

const siteAuth = "auth: { pool: site, path: /check, copy: X-User }"

func TestAnnouncedRoutesGetTheRestrictionsOfTheirRule(t *testing.T) {
	rule := "announced:\n  - { domains: '*.staff.example.com', allow: 10.0.0.0/8, rate: 5/s, " + siteAuth + " }"
	x := baseOf(t, strings.Replace(announcingConfig, "announced:", rule, 1)).
		Extend(announcers("1 wiki wiki.staff.example.com,www.example.com", "2 mail mail.staff.example.com", "3 all *.example.com"))
	byHost := map[string]*core.Route{}
	for _, r := range x.Config().Routes {
		byHost[strings.Join(r.Match.Hosts, ",")] = r
	}
	wiki := byHost["wiki.staff.example.com"]
	mail := byHost["mail.staff.example.com"]
	www := byHost["www.example.com"]
	if want := core.RuleAllow | core.RuleAuth | core.RuleRate; wiki.Rules() != want || wiki.Rates[0].ID == mail.Rates[0].ID {
		t.Errorf("restricted route = %+v, want allow, auth and a rate of its own", wiki)
	}
	if www.Rules() != 0 || !slices.Equal(www.Reserved, []string{"X-User"}) {
		t.Errorf("open route = %+v, want it only to remove X-User", www)
	}
	if got := fmt.Sprint(x.Status); !strings.Contains(got, "covers *.staff.example.com, which has restrictions") {
		t.Errorf("status = %s, want the wildcard rejected", got)
	}
	if got := x.Config().Announced[0].Listeners; slices.Contains(got, "raw") {
		t.Errorf("listeners of a rule with auth = %q, want no TCP listener", got)
	}
	if got := string(x.Effective()); strings.Count(got, "/check") != 3 {
		t.Errorf("want auth in the rule and two routes of the effective configuration:\n%s", got)
	}
}

func TestRestrictionsOfAnnouncedRulesAreChecked(t *testing.T) {
	const nginx = "render: { nginx: { file: out.conf, listeners: web } }"
	for _, c := range []struct{ rule, last, more, want string }{
		{"", siteAuth, "", "its auth does not apply"},
		{"rate: 5/s", "allow: 10.0.0.0/8", "", "its allow does not apply"},
		{"", "rate: 5/s", "", "its rate does not apply"},
		{siteAuth, siteAuth, "", ""},
		{`allow: [ 0.0.0.0/0, "::/0" ]`, siteAuth, "", ""},
		{"listener: raw", siteAuth, "", ""},
		{"listener: raw, " + siteAuth, "", "", "auth applies only to HTTP"},
		{"auth: { pool: none, path: /a }", "", "", "there is no pool"},
		{"rate: 5/s", "", nginx, "announced[0]: rate cannot be rendered"},
		{siteAuth, "", nginx, "cannot be rendered"},
		{"allow: 10.0.0.0/8", "", nginx, ""},
	} {
		_, diags := parseWithToken(t, fmt.Sprintf(`
gossip: { key: pay.token, member: lb }
listeners: { web: { address: ":80" }, raw: { address: ":443", protocol: tcp } }
announced: [ { domains: "*.example.com", %s } ]
routes: [ { match: { listener: raw, host: a.test } }, { match: { listener: web }, %s } ]
pools: { site: { nodes: [ "10.0.0.1:80" ] } }
%s`, c.rule, c.last, c.more))
		if !strings.Contains(fmt.Sprint(diags), c.want) || (c.want == "" && len(diags) > 0) {
			t.Errorf("%+v: got diagnostics %v", c, diags)
		}
	}
}
