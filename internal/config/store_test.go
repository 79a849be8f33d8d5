package config

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"roost/internal/testkit/seedtest"
)

func TestADatabaseCanBeSharedAndItsPasswordIsNeverShown(t *testing.T) {
	w := testSystem(t)
	const secret = "a:b%40c" // the value of $STORE_PASSWORD
	for url, shown := range map[string]string{
		"postgres://fn:" + secret + "@db:5432/fn?sslmode=disable": "postgres://fn:${STORE_PASSWORD}@db:5432/fn?sslmode=disable",
		"postgres://fn:" + secret + "@a:5432,b/fn":                "postgres://fn:${STORE_PASSWORD}@a:5432,b/fn",
		"postgresql://fn@db/fn":                                   "postgresql://fn@db/fn",
		"postgres:///fn?host=/run/postgresql":                     "postgres:///fn?host=/run/postgresql",
		"mysql://fn:" + secret + "@tcp(db:3306)/fn":               "mysql://fn:${STORE_PASSWORD}@tcp(db:3306)/fn",
		"mysql://fn:" + secret + "@db/fn?tls=true":                "mysql://fn:${STORE_PASSWORD}@db/fn?tls=true",
		"etcds://fn:" + secret + "@a:2379,b:2379/x?ca=ca.pem":     "etcds://fn:${STORE_PASSWORD}@a:2379,b:2379/x?ca=ca.pem",
		"etcd://a,b": "etcd://a,b",
		"postgres://fn:p@ss/w%rd:#1?&=x@db:5432/fn": "postgres://fn:${STORE_PASSWORD}@db:5432/fn",
		"postgres://fn:100%sure@a:1,b:2/fn":         "postgres://fn:${STORE_PASSWORD}@a:1,b:2/fn",
		"mysql://fn:p@ss/w%rd:#1?&=x@tcp(db)/fn":    "mysql://fn:${STORE_PASSWORD}@tcp(db)/fn",
		"etcd://fn:p@ss/w%rd:#1?&=x@a,b/x":          "etcd://fn:${STORE_PASSWORD}@a,b/x",
	} {
		for _, text := range []string{url, strings.ReplaceAll(url, secret, "${STORE_PASSWORD}")} {
			cfg, ds := parse("roost.yaml", []byte("state: off\nadmin: off\nstore: '"+text+"'"+onePool), w)
			if cfg == nil || len(ds) > 0 {
				t.Errorf("store %s: diagnostics %v, want none", text, ds)
				continue
			}
			if cfg.Store != url || !bytes.Contains(cfg.Effective, []byte(shown)) || bytes.Contains(cfg.Effective, []byte(secret)) {
				t.Errorf("store %s parses as %s, want %s, shown as %s without the password in:\n%s", text, cfg.Store, url, shown, cfg.Effective)
			}
			if got := WithoutPassword(cfg.Store); got != strings.ReplaceAll(shown, ":${STORE_PASSWORD}", "") {
				t.Errorf("WithoutPassword(%s) = %s, want %s", url, got, strings.ReplaceAll(shown, ":${STORE_PASSWORD}", ""))
			}
			if diff := roundTrip(cfg, w); diff != "" {
				t.Errorf("round trip of %s: %s", text, diff)
			}
		}
	}
}

func TestNoErrorShowsAPassword(t *testing.T) {
	w := testSystem(t)
	for _, url := range []string{
		"postgres://fn:hush@db/%zz", "postgres://fn:hush/hush%41@db/fn", "postgres://fn:hush@a/b?c=d@db/fn", "postgres://fn:hush", "fn:hush@tcp(db:3306)/fn",
		"fn:hush hush@db/fn", "host=db password=hush dbname=fn", "host=/run/postgresql password=''hush hush''", "Postgres://fn:hush/", "postgres:/fn:hush@db/fn", "postgres:fn:hush@db/fn", "pg://fn:hush@db/fn",
		"mysql://fn:hush@db", "mysql://fn:hu?sh/hush@tcp(db:3306)", "mysql://fn:hu@sh@/fn", "etcd://fn:hush@/x", "sqlite://fn:hush@x",
		"postgres://db/fn?user=fn&password=hush", "postgres://db/fn?PassWord=hush&a=b", "mongodb://fn:hush@db/fn",
	} {
		for _, text := range []string{"store: '" + url + "'" + onePool, "{ store: '" + url + "', pols: {} }", "store: \"" + url + onePool} {
			cfg, ds := parse("roost.yaml", []byte(text), w)
			var b bytes.Buffer
			ds.Text(&b)
			ds.JSON(&b)
			if cfg != nil || strings.Contains(b.String(), "hush") || strings.Contains(b.String(), "hu?sh") {
				t.Errorf("parse(%q): want an error that omits the password, got:\n%s", text, &b)
			}
		}
		_, ds := fromFlags(Flags{Nodes: []string{"a:1"}, Store: url}, w)
		var b bytes.Buffer
		if ds.Text(&b); !ds.Failed() || strings.Contains(b.String(), "hush") {
			t.Errorf("--store %s: want an error that omits the password, got:\n%s", url, &b)
		}
	}
}

func TestStoreErrorsDoNotEchoInput(t *testing.T) {
	w := testSystem(t)
	signs := []rune("aZ09@@::///??##%%&=+ .,-_()[]'\"\\é$!")
	rnd := seedtest.Rand(t)
	some := func() (text string) {
		for range rnd.IntN(6) {
			text += string(signs[rnd.IntN(len(signs))])
		}
		return text
	}
	for range 300 {
		password := "x" + some() + "hush" + some()
		for _, form := range []string{"pg://u:PW@db/fn", "postgres:u:PW@db/fn", "postgres:/u:PW@db/fn", "postgres://u:PW%x%41@db/fn", "mysql://u:PW@db", "etcd://u:PW@/x", "u:PW@tcp(db:3306)/fn",
			"postgres://u:PW@db/%zz", "postgres://u:PW@db/fn?password=PW"} {
			text := strings.ReplaceAll(form, "PW", password)
			cfg, ds := fromFlags(Flags{Nodes: []string{"a:1"}, Store: text}, w)
			var b bytes.Buffer
			if ds.Text(&b); strings.Contains(b.String(), "hush") {
				t.Errorf("--store %s: the diagnostics reveal the password:\n%s", text, &b)
			}
			if cfg != nil && strings.Contains(WithoutPassword(cfg.Store), "hush") {
				t.Errorf("WithoutPassword(%s) = %s, which reveals the password", text, WithoutPassword(cfg.Store))
			}
		}
	}
}

func TestNoErrorShowsThePasswordOfANode(t *testing.T) {
	w := testSystem(t)
	for _, node := range []string{"http://fn:hush@10.0.0.1:80", "https://fn:hush@db", "a=http://fn:hush@db:1/x", "fn:hush@db:80", "fn:hu*sh@db:80*2", "http://fn:hu@sh/x@db:80", "grpc://fn:hush@db"} {
		var b bytes.Buffer
		for _, text := range []string{"nodes: [ a:1, '" + node + "' ]", "nodes: [ { address: '" + node + "' } ]", "nodes: '" + node + "'"} {
			_, ds := parse("roost.yaml", []byte("pools: { fn: { "+text+" } }"), w)
			ds.Text(&b)
			ds.JSON(&b)
		}
		_, ds := fromFlags(Flags{Nodes: []string{node}}, w)
		ds.Text(&b)
		_, err := Node(node)
		fmt.Fprint(&b, err)
		if text := b.String(); strings.Contains(text, "hu") || strings.Contains(text, "sh@") || strings.Count(text, "an address cannot contain a user name or password") != 8 {
			t.Errorf("node %s: want 8 errors that reject the password without revealing it, got:\n%s", node, text)
		}
	}
}
