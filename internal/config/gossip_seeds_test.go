package config

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"roost/internal/core"
)

func TestJoinTakesSourcesBesideHosts(t *testing.T) {
	const join = `lb2 SRV:_Roost._tcp.a file:my seeds, s3://abc/x/Y?region=eu-1&endpoint=S3.a:9000/ exec:./list a,b "c; d"`
	want := []core.SeedSource{
		{Text: "srv:_roost._tcp.a", SRV: "_roost._tcp.a"},
		{Text: "file:/etc/roost/my seeds", File: "/etc/roost/my seeds"},
		{Text: "s3://abc/x/Y?region=eu-1&endpoint=S3.a:9000/", Bucket: &core.BucketObject{Bucket: "abc", Key: "x/Y", Region: "eu-1", Endpoint: "https://s3.a:9000"}},
		{Text: `exec:./list a,b "c; d"`, Command: []string{"./list", "a,b", "c; d"}, Dir: "/etc/roost"},
	}
	byFlag, ds := fromFlags(Flags{Nodes: []string{"a:1"}, Join: []string{join}, State: off, Admin: off}, testSystem(t))
	if byFlag == nil {
		t.Fatalf("the configuration is rejected: %v", ds)
	}
	for _, cfg := range []*core.Config{byFlag, read(t, "gossip: { join: '"+join+"' }"+onePool)} {
		if g := cfg.Gossip; !reflect.DeepEqual(g.Seeds, want) || fmt.Sprint(g.Join) != "[lb2:7946]" {
			t.Errorf("join gives hosts %v and sources %+v, want [lb2:7946] and %+v", g.Join, g.Seeds, want)
		}
		if diff := roundTrip(cfg, testSystem(t)); diff != "" {
			t.Errorf("round trip: %s\n%s", diff, cfg.Effective)
		}
	}
}

func TestSeedsNamedLikeSourcesStayHosts(t *testing.T) {
	for _, join := range []string{"exec:1 file:2/,SRV:3;s3:4 file", `["exec:1", "file:2", srv:3, s3:4, file]`} {
		g := read(t, "gossip: { key: gossip.key, join: '"+join+"' }"+onePool).Gossip
		if fmt.Sprint(g.Join) != "[exec:1 file:2 srv:3 s3:4 file:7946]" || g.Seeds != nil {
			t.Errorf("join: %s gives hosts %v and sources %+v, want five hosts and no sources", join, g.Join, g.Seeds)
		}
	}
}

func TestInvalidSeedSourcesAreRejected(t *testing.T) {
	for join, want := range map[string]string{
		"file:":                       "nothing follows",
		"/etc/seeds":                  "file:/etc/seeds",
		"file:seeds":                  "need a shared gossip key",
		"srv:a:7946":                  "can't be looked up",
		"srv://":                      "can't be looked up",
		"exec:a | b":                  "for a shell",
		`exec:""`:                     "empty",
		"s3://abc":                    "s3://abc/roost",
		"s3:abc/d":                    "name of a bucket",
		"s3://id:s3cr3t@abc/d":        "cannot contain credentials",
		"s3://abc/d?zone=eu-1a":       "not an option",
		"s3://abc/d?region=":          "a region can contain only",
		"s3://abc/d?endpoint=ftp://a": "an endpoint must be",
		"s3://abc/d s3://abc/e":       "one bucket",
		"srv:a srv:b srv:c srv:d srv:e srv:f srv:g srv:h srv:i": "at most 8",
	} {
		_, ds := fromFlags(Flags{Nodes: []string{"a:1"}, Join: []string{join}, State: off, Admin: off}, testSystem(t))
		var text strings.Builder
		if ds.Text(&text); !ds.Failed() || !strings.Contains(text.String(), want) || strings.Contains(text.String(), "s3cr3t") {
			t.Errorf("--join %s: want an error with %q and no secret, got:\n%s", join, want, &text)
		}
	}
}

func FuzzJoin(f *testing.F) {
	f.Add("a:1 file:b c,srv:d s3://abc/d?region=e&endpoint=f exec:g 'h'")
	w := testSystem(f)
	f.Fuzz(func(t *testing.T, join string) {
		cfg, _ := parse("roost.yaml", fmt.Appendf(nil, "gossip: { key: gossip.key, join: %q }%s", join, onePool), w)
		if cfg == nil {
			return
		}
		for _, s := range cfg.Gossip.Seeds {
			if s.File == "" && s.SRV == "" && len(s.Command) == 0 && s.Bucket == nil {
				t.Errorf("seed source %+v has no file, SRV name, command or bucket", s)
			}
		}
	})
}
