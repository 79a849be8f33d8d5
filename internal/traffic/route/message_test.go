package route

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
)

const connect5 = "\x10\x26\x00\x04MQTT\x05\x86\x00\x3c\x09\x26\x00\x03org\x00\x01o\x00\x02id\x00\x00\x01w\x00\x00\x00\x06Acme/7"

func messageRoute(t testing.TB, key string) *core.Route {
	p, err := ParseKey(key, Scope{})
	if err != nil {
		t.Fatal(err)
	}
	return &core.Route{Keys: []core.KeyProgram{p}}
}

// keyOfEverySplit returns the key of a message. It fails if a prefix needs no more bytes, but gives another key.
func keyOfEverySplit(t *testing.T, rt *core.Route, message string) string {
	want, _ := Extract(rt, &core.Request{First: message}, nil, 0)
	for n := range min(len(message), 300) {
		r := &core.Request{First: message[:n]}
		if got, _ := Extract(rt, r, nil, 0); !NeedsMoreBytes(rt, r, nil, 0) && string(got) != string(want) {
			t.Fatalf("key of the prefix %q = %q, want %q as for the whole message %q", r.First, got, want, message)
		}
	}
	return string(want)
}

func TestKeysInMessages(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	for _, c := range [][3]string{
		{"{mqtt:client_id} {MQTT:Username} {mqtt:will_topic} {mqtt:user_property:org}", connect5, "id Acme/7 w o"},
		{"mqtt:user_property:other", connect5, ""},
		{"json:a.b", ` {"b":1, "x":[{"a":2}], "a" : {"c":null,"\u0062":"\u00e9"`, "é"},
		{"json:a.b", `{"a":{},"a.b":-12.5}`, "-12.5"},
		{"json:a", `{"a":true,"a":2}`, "true"},
		{"json:1.p.0", `[0,{"p":["x"]}]`, "x"},
		{"json:a", `{"a":null}`, ""},
		{"json:a", `{"b":1}{"a":1}`, ""},
		{"json:a", `{"b":1 "a":1}`, ""},
		{"json:a", strings.Repeat("[", 100), ""},
		{"json:a", strings.Repeat(" ", core.MaxMessage) + `{"a":1}`, ""},
	} {
		rt := messageRoute(t, c[0])
		r := &core.Request{First: c[1]}
		scratch := make([]byte, 0, core.MaxKey)
		if got := keyOfEverySplit(t, rt, c[1]); got != c[2] || NeedsMoreBytes(rt, r, nil, 0) {
			t.Errorf("key %s of %.60q = %q with NeedsMoreBytes = %t, want %q and false", c[0], c[1], got, NeedsMoreBytes(rt, r, nil, 0), c[2])
		}
		if n := testing.AllocsPerRun(10, func() { NeedsMoreBytes(rt, r, scratch, 0); Extract(rt, r, scratch, 0) }); n > 0 {
			t.Errorf("extracting the key %s: %v allocations, want 0", c[0], n)
		}
	}
	for _, bad := range []string{"mqtt", "mqtt:password", "mqtt:username:x", "mqtt:user_property", "json", "json:$.a"} {
		if _, err := ParseKey(bad, Scope{}); err == nil {
			t.Errorf("ParseKey(%q) succeeded, want an error", bad)
		}
	}
}

// groupOfConnect returns a function that extracts a key from an MQTT user name, with a regular expression and a lookup file.
func groupOfConnect(t testing.TB, groups map[string]string, want string) func() {
	rt := messageRoute(t, "mqtt:username")
	r := &core.Request{First: connect5}
	scratch := make([]byte, 0, core.MaxKey)
	rt.Keys[0].Regexp, _ = ParseRegexp("^([^/]+)/")
	rt.Keys[0].Lookup = &core.Lookup{Groups: groups}
	return func() {
		if key, _ := Extract(rt, r, scratch, 0); string(key) != want {
			t.Fatalf("Extract from an MQTT CONNECT = %q, want %q", key, want)
		}
	}
}

func TestGroupFromMQTTConnectAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	for want, groups := range map[string]map[string]string{"acme": {"Acme": "acme"}, "Acme": {"x": "y"}} {
		if n := testing.AllocsPerRun(100, groupOfConnect(t, groups, want)); n > 0 {
			t.Errorf("extracting the group %s: %v allocations, want 0", want, n)
		}
	}
}

func TestLookUpTrimsOnlyText(t *testing.T) {
	rt := &core.Route{Keys: []core.KeyProgram{{Ops: []core.KeyOp{{From: core.FromBytes, End: 4}}, Lookup: &core.Lookup{}}}}
	for first, want := range map[string]string{"ab \r": "ab", "\x00\x01\x02\x20": "\x00\x01\x02\x20", "\x20\xffa\t": "\x20\xffa\t"} {
		if key, _ := Extract(rt, &core.Request{First: first}, make([]byte, 0, core.MaxKey), 0); string(key) != want {
			t.Errorf("key of the first bytes %q = %q, want %q", first, key, want)
		}
	}
}

func BenchmarkGroupOfConnect(b *testing.B) {
	find := groupOfConnect(b, map[string]string{"Acme": "acme"}, "acme")
	for b.Loop() {
		find()
	}
}

func FuzzJSONKey(f *testing.F) {
	f.Add(`{"b":[1,{"c":"\n"}],"a":"x\ty"}`)
	f.Add(`{"a":12e3}`)
	f.Add(`{"a":[0,"\ud83d\ude00"]}`)
	flat := messageRoute(f, "json:a")
	deep := messageRoute(f, "json:a.1")
	f.Fuzz(func(t *testing.T, in string) {
		keyOfEverySplit(t, deep, in)
		got := keyOfEverySplit(t, flat, in)
		var object map[string]any
		// encoding/json allows deeper nesting, uses the last of two duplicate members, and replaces invalid characters.
		if len(in) > 2*maxJSONDepth || strings.Count(in, `"a"`) > 1 || strings.Contains(in, `\u`) || !utf8.ValidString(in) || json.Unmarshal([]byte(in), &object) != nil {
			return
		}
		if want, ok := object["a"].(string); ok && got != want {
			t.Errorf("key json:a of %q = %q, want %q as in encoding/json", in, got, want)
		}
	})
}

func FuzzGroupsAreThoseOfPackageRegexp(f *testing.F) {
	for _, re := range []string{`^([^/]+)/`, `\d+$`, `(?i)\b(aC.*?)e`, `(a|ac)*(m)`, `(x)?a`, `(|a)+`, `(?s)(.){2,3}\z`, `(?m)^(é*)*`, `(a){0}c`} {
		f.Add(re, []byte("acme/é\xff\n77"))
	}
	f.Fuzz(func(t *testing.T, re string, text []byte) {
		if m, err := ParseRegexp(re); err == nil {
			if got, want := findGroup(m, text), findGroup(regexp.MustCompile(re), text); string(got) != string(want) {
				t.Errorf("findGroup(%q, %q) = %q, want %q as in package regexp", re, text, got, want)
			}
		}
	})
}
