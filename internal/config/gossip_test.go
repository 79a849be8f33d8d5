package config

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"roost/internal/core"
)

const (
	onePool  = "\npools: { fn: { nodes: [ 'a:1' ] } }\n"
	oneCache = "\npools: { fn: { nodes: [ 'a:1' ], keeps: cache } }\n"
)

func TestGossipIsOffUntilConfigured(t *testing.T) {
	one := core.Secret(bytes.Repeat([]byte{1}, 32))
	two := core.Secret(bytes.Repeat([]byte{2}, 32))
	both := []core.Secret{one, two}
	for text, want := range map[string]core.Gossip{
		"":            {},
		"gossip: off": {},
		"gossip: { listen: off, member: a, key: gossip.key }":                 {},
		"gossip: { key: gossip.key }":                                         {Member: "lb1.example.com", Listen: ":7946", Keys: both},
		"gossip: { listen: 10.0.0.1, member: a, join: LB2, key: gossip.key }": {Member: "a", Listen: "10.0.0.1:7946", Join: []string{"lb2:7946"}, Keys: both},
		"gossip: { listen: '[::1]', advertise: '2001:db8::1', join: [ '::1', '[::1]:7', '::ffff:10.0.0.2' ], key: [ gossip.key, gossip.key ] }": {
			Member: "lb1.example.com", Listen: "[::1]:7946", Advertise: "2001:db8::1", Join: []string{"[::1]:7946", "[::1]:7", "10.0.0.2:7946"}, Keys: both},
		"gossip: { listen: 'localhost:0', advertise: '10.0.0.1:7', key: gossip.key }": {
			Member: "lb1.example.com", Listen: "localhost:0", Advertise: "10.0.0.1:7", Keys: both},
		"store: 'postgres://db/fn'":                          {Member: "lb1.example.com", Listen: ":7946"}, // the store supplies the key
		"store: 'postgres://db/fn'\ngossip: off":             {},
		"store: 'etcd://a:2379,b:2379'\ngossip: { join: b }": {Member: "lb1.example.com", Listen: ":7946", Join: []string{"b:7946"}},
	} {
		cfg := read(t, text+onePool)
		if !reflect.DeepEqual(cfg.Gossip, want) {
			t.Errorf("%q: gossip settings\n%+v, want\n%+v", text, cfg.Gossip, want)
		}
		if diff := roundTrip(cfg, testSystem(t)); diff != "" {
			t.Errorf("round trip of %s: %s\n%s", text, diff, cfg.Effective)
		}
	}
}

func TestGossipKeyFromEnvironment(t *testing.T) {
	w := testSystem(t)
	w.gossipKey = gossipKey(7)
	text := []byte("gossip: { join: lb2 }" + onePool)
	cfg, ds := parse("roost.yaml", text, w)
	if cfg == nil || len(cfg.Gossip.Keys) != 1 || cfg.Gossip.Keys[0][0] != 7 {
		t.Fatalf("parse = %+v, %v; want one gossip key, from the environment", cfg, ds)
	}
	if bytes.Contains(cfg.Effective, []byte(w.gossipKey)) || strings.Contains(fmt.Sprintf("%v %+v %#v", cfg.Gossip, cfg.Gossip, cfg.Gossip), "7, 0x7") {
		t.Errorf("the gossip key is revealed:\n%s\n%#v", cfg.Effective, cfg.Gossip)
	}
	w.gossipKey = gossipKey(8)
	if other, _ := parse("roost.yaml", text, w); other.Digest == cfg.Digest {
		t.Error("the digest did not change with the gossip key")
	}
	if cfg, ds := parse("roost.yaml", []byte("gossip: { join: lb2, key: gossip.key }"+onePool), w); cfg == nil || cfg.Gossip.Keys[0][0] != 1 {
		t.Errorf("with a key file and the variable, the file's key is not used; diagnostics: %v", ds)
	}
	w.gossipKey = "hush-hush"
	cfg, ds = parse("roost.yaml", text, w)
	var b bytes.Buffer
	ds.Text(&b)
	if cfg != nil || len(ds) != 1 || !strings.Contains(b.String(), "$ROOST_GOSSIP_KEY") || strings.Contains(b.String(), "hush") {
		t.Errorf("invalid key in the environment: want one error that names $ROOST_GOSSIP_KEY but not its value, got:\n%s", &b)
	}
}

func TestGossipKeyChangeTriggersReload(t *testing.T) {
	cfg := read(t, "gossip: { key: gossip.key }"+onePool)
	if want := []string{"/etc/roost/roost.yaml", "/etc/roost/gossip.key"}; !reflect.DeepEqual(cfg.Files, want) {
		t.Errorf("watched files = %q, want %q", cfg.Files, want)
	}
}

func TestGossipKeysAreReadInCommonForms(t *testing.T) {
	one := gossipKey(1)
	two := gossipKey(2)
	for name, text := range map[string][]byte{
		"a leading BOM":   []byte("\ufeff" + one + "\n" + two),
		"UTF-16":          utf16LE(one + "\r\n" + two + "\r\n"),
		"on one line":     []byte(" " + one + ", " + two),
		"quoted":          []byte("\"" + one + "\"\n'" + two + "'\n"),
		"without padding": []byte(strings.TrimRight(one, "=") + " # lb1\n# of all: " + one + "\n" + two),
	} {
		keys, err := GossipKeys(text)
		if err != nil || len(keys) != 2 || len(keys[0]) != 32 || keys[0][0] != 1 || keys[1][0] != 2 {
			t.Errorf("%s: GossipKeys returned %d keys and error %v, want both keys in order", name, len(keys), err)
		}
	}
	for text, want := range map[string]string{
		"\n# none\n":                          "has no key",
		one + "\nhush-hush!":                  "no key in line 2",
		one + "\r\n\r\n" + one[:24]:           "a key of 18 bytes in line 3",
		one + " # old\r" + two:                "line 1 of the file: a lone carriage return",
		one + "\n" + string(utf16LE(two)[2:]): "line 2 of the file: there is a NUL byte",
	} {
		if keys, err := GossipKeys([]byte(text)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("GossipKeys(%q) returned %d keys and error %v, want an error with %q that does not quote the input", text, len(keys), err, want)
		}
	}
}

func TestMemberNameIsDerivedFromHostname(t *testing.T) {
	for host, want := range map[string]string{"lb1": "lb1", "LB-1.example.com": "LB-1.example.com", "box_2": "box_2", "-a b/ü": "a-b--", "": "", "--": "",
		strings.Repeat("a", 70): strings.Repeat("a", 63)} {
		if got := nameOf(host); got != want {
			t.Errorf("nameOf(%q) = %q, want %q", host, got, want)
		} else if got != "" && !(&decoder{}).isName(value{}, got) {
			t.Errorf("nameOf(%q) = %q, which is not a valid name", host, got)
		}
	}
	w := testSystem(t)
	w.machine = ""
	if cfg, ds := parse("roost.yaml", []byte("gossip: { key: gossip.key }"+onePool), w); cfg != nil || len(ds) != 1 || ds[0].Path != "gossip.member" {
		t.Errorf("without a hostname: diagnostics %v, want one error for gossip.member", ds)
	}
}
