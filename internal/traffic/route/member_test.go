package route

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"roost/internal/core"
)

// memberResult is the outcome of a search for one member.
type memberResult struct {
	fault BodyFault
	kind  MemberKind
	text  string
}

func textMember(text string) memberResult { return memberResult{kind: MemberText, text: text} }

// scanMember searches body for the member at path, in one scan with the given keys.
func scanMember(path string, keys *core.Route, body string, size func() int) (memberResult, string) {
	var b BodyScan
	b.ResetForMembers([]string{path})
	b.addKeys(keys)
	for body != "" {
		piece := []byte(body[:min(len(body), size())])
		b.Write(piece)
		body = body[len(piece):]
		clear(piece) // the scan must not retain it
	}
	b.End()
	if b.Fault() != NoBodyFault {
		return memberResult{fault: b.Fault()}, ""
	}
	key, _ := Extract(keys, &core.Request{Body: &b}, nil, 0)
	m := b.Member(path)
	return memberResult{kind: m.Kind, text: string(m.Text)}, string(key)
}

// memberInAnyPieces fails if the result depends on how the body is split, or if searching for the
// member changes the key.
func memberInAnyPieces(t *testing.T, path string, keys *core.Route, body string, seed uint64) memberResult {
	t.Helper()
	want, _ := scanMember(path, keys, body, always(len(body)))
	wantKey, _ := keyOfBody(keys, body, always(len(body)))
	random := rand.New(rand.NewPCG(seed, 0))
	for _, size := range []func() int{always(1), always(64), func() int { return 1 + random.IntN(300) }} {
		got, key := scanMember(path, keys, body, size)
		if got != want || (got.fault == NoBodyFault && key != wantKey) {
			t.Fatalf("member %s of %.200q in pieces = %+v with key %q, want %+v with key %q", path, body, got, key, want, wantKey)
		}
	}
	return want
}

type memberCase struct {
	path, body string
	want       memberResult
}

func memberCases() []memberCase {
	big := textMember("big")
	absent := memberResult{}
	other := memberResult{kind: MemberOther}
	ambiguous := memberResult{fault: BodyAmbiguous}
	invalid := memberResult{fault: BodyInvalid}
	return []memberCase{
		{"model", `{"model":"big"}`, big},
		{"model", " {\"a\":[\"}\\\"\"] , \"m\\u006fdel\" : \"b\\u0069g\" }\r\n", big},
		{"model", `{"messages":[{"model":"x","role":"user","content":"\"model\":1"}],"models":1,"mode":2,"model":"big"}`, big},
		{"a.b", `{"a":{"c":{"b":1},"b":"big"},"b":2}`, big},
		{"a.1.b", `{"a":[{"b":1},{"b":"big"},{"b":3}]}`, big},
		{"a.b", `{"a":{},"a.b":"big"}`, big},
		{"model", `{"model":-1.5e3}`, textMember("-1.5e3")},
		{"model", `{"model":true}`, textMember("true")},
		{"model", `{"model":""}`, textMember("")},
		{"model", `{"model":"big\u0000x"}`, textMember("big\x00x")},
		{"model", `{"model":"big\ud800"}`, textMember("big\ufffd")},
		{"model", `{"model":false}`, memberResult{kind: MemberFalse, text: "false"}},
		{"model", `{"model":["big"]}`, other},
		{"model", `{"model":"` + strings.Repeat("x", MaxMemberValue+1) + `"}`, other},
		{"model", `{"model":null}`, absent},
		{"model", `[{"model":"big"}]`, absent},
		{"model", ``, absent},

		{"model", `{"model":"big","model":"big"}`, ambiguous},
		{"model", `{"model":null,"model":"big"}`, ambiguous},
		{"model", `{"model":"big","\u006dodel":"small"}`, ambiguous},
		{"model", `{"model":"big","input":"` + longText + `","model":"small"}`, ambiguous},
		{"model", `{"model":"big","MODEL":"small"}`, ambiguous},
		{"model", `{"Model":"small"}`, ambiguous},
		{"model", `{"model\u0000x":"small","model":"big"}`, ambiguous},
		{"task", `{"task":"a","ta\u017f\u212a":"b"}`, ambiguous},
		{"task", `{"taſK":"b"}`, ambiguous},
		{"id", `{"ıd":"b"}`, ambiguous},
		{"a.b", `{"a":{"b":"big"},"a":{}}`, ambiguous},
		{"a.b", `{"a":{"b":"big"},"a":null}`, ambiguous},
		{"a.b", `{"A":{"b":"big"}}`, ambiguous},
		{"a.b", `{"a.b":"big","a":{"b":"small"}}`, ambiguous},

		{"model", `{"model":"big"}{"model":"small"}`, invalid},
		{"model", `{"model":"big"},`, invalid},
		{"model", `{"model":"big"`, invalid},
		{"model", `{"model":"big",}`, invalid},
		{"model", `{"model":"big"/**/}`, invalid},
		{"model", `{"model":"big",'model':"small"}`, invalid},
		{"model", "\ufeff" + `{"model":"big"}`, invalid},
		{"model", "{\x00\"\x00", invalid},
		{"model", "\x1f\x8b\x08", invalid},
		{"model", `model=big`, invalid},
		{"model", `"big"`, invalid},
		{"model", ` `, invalid},

		{"model", `{"model":"big","a":` + strings.Repeat("[", 63) + strings.Repeat("]", 63) + `}`, big},
		{"model", `{"model":"big","a":` + strings.Repeat("[", 64) + strings.Repeat("]", 64) + `}`, memberResult{fault: BodyTooComplex}},
	}
}

func TestMembersAreFoundOrTheBodyIsRefused(t *testing.T) {
	for _, keys := range []*core.Route{{}, bodyRoute(t, "json:a.c", "conversation"), bodyRoute(t, "json:model")} {
		for _, c := range memberCases() {
			if got := memberInAnyPieces(t, c.path, keys, c.body, 1); got != c.want {
				t.Errorf("member %s of %.100q = %+v, want %+v", c.path, c.body, got, c.want)
			}
		}
	}
}

func TestMemberSearchRefusesAtItsLimits(t *testing.T) {
	padded := func(size int) string {
		const start, end = `{"a":"`, `","model":"big"}`
		return start + strings.Repeat("x", size-len(start)-len(end)) + end
	}
	for name, c := range map[string]memberCase{
		"largest body":          {body: padded(MaxBodyScan), want: textMember("big")},
		"one more byte":         {body: padded(MaxBodyScan) + " ", want: memberResult{fault: BodyTooLarge}},
		"many members":          {body: `{"model":"big"` + strings.Repeat(`,"a":1`, maxJSONSteps) + `}`, want: memberResult{fault: BodyTooComplex}},
		"key uses up its steps": {body: `{"messages":[` + strings.Repeat(`{"role":"tool"},`, maxJSONSteps) + `{}],"model":"big"}`, want: textMember("big")},
	} {
		if got, _ := scanMember("model", bodyRoute(t, "conversation"), c.body, always(64<<10)); got != c.want {
			t.Errorf("%s: member model = %+v, want %+v", name, got, c.want)
		}
	}
}

// checkAgainstEncodingJSON fails if the scan accepts a body in which encoding/json reads another value
// at task.kind, as a struct or as maps, or calls a valid body invalid.
func checkAgainstEncodingJSON(t *testing.T, keys *core.Route, body string, seed uint64) memberResult {
	t.Helper()
	got := memberInAnyPieces(t, "task.kind", keys, body, seed)
	if start := strings.TrimLeft(body, " \t\r\n"); got.fault == BodyInvalid && json.Valid([]byte(body)) && isContainer(start[0]) {
		t.Fatalf("the scan reports BodyInvalid for the valid JSON %q", body)
	}
	// A Decoder, unlike Unmarshal, accepts any text after the first value.
	var first json.RawMessage
	if got.fault != NoBodyFault || json.NewDecoder(strings.NewReader(body)).Decode(&first) != nil {
		return got
	}
	if !json.Valid([]byte(body)) {
		t.Fatalf("the scan accepted %q, want a fault because text follows the JSON value", body)
	}
	var asStruct struct {
		Task struct{ Kind json.RawMessage }
	}
	var outer, inner map[string]json.RawMessage
	json.Unmarshal(first, &asStruct) // a value of another type is skipped
	json.Unmarshal(first, &outer)
	json.Unmarshal(outer["task"], &inner)
	if outer["task.kind"] != nil || !utf8.ValidString(body) { // encoding/json replaces invalid UTF-8
		return got
	}
	for _, raw := range []json.RawMessage{asStruct.Task.Kind, inner["kind"]} {
		if want := memberOf(raw); got != want {
			t.Fatalf("member task.kind of %q = %+v, want %+v as in encoding/json", body, got, want)
		}
	}
	return got
}

func memberOf(raw json.RawMessage) memberResult {
	text := string(raw)
	switch {
	case text == "" || text == "null":
		return memberResult{}
	case text == "false":
		return memberResult{kind: MemberFalse, text: text}
	case text[0] == '"':
		json.Unmarshal(raw, &text)
	}
	if isContainer(raw[0]) || len(text) > MaxMemberValue {
		return memberResult{kind: MemberOther}
	}
	return textMember(text)
}

// randomObject returns an object with names that resemble those of task.kind, and strings that
// resemble JSON.
func randomObject(random *rand.Rand, depth int) string {
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	var members []string
	for range random.IntN(4) {
		name := pick("task", "kind", "task", "kind", `t\u0061sk`, "messages", "input", "role", "content", "tasks", `task\"`, "", "a")
		if random.IntN(20) == 0 {
			name = pick("Task", "taſk", `\u212aind`, "KIND")
		}
		value := pick(`"big"`, `"user"`, `"\\"`, `"\",\"kind\":\"x"`, `"}]\\\""`, `"\ud83d\ude00\ud83d"`, `"`+strings.Repeat(`{\"`, 50)+`"`, "null", "false", "-0.5")
		switch kind := random.IntN(5); {
		case depth == 4:
		case kind < 2 || (depth == 0 && kind < 4):
			value = randomObject(random, depth+1)
		case kind == 2:
			value = "[" + randomObject(random, depth+1) + "," + value + "]"
		}
		members = append(members, fmt.Sprintf(`"%s"%s:%s`, name, pick("", " "), value))
	}
	return "{" + strings.Join(members, ",") + "}"
}

func TestAcceptedMembersAgreeWithEncodingJSON(t *testing.T) {
	random := rand.New(rand.NewPCG(49, 7))
	keys := []*core.Route{{}, bodyRoute(t, "conversation"), bodyRoute(t, "json:task.a", "json:a.kind")}
	faults := map[BodyFault]int{}
	kinds := map[MemberKind]int{}
	for i := range 20_000 {
		body := randomObject(random, 0)
		for range max(random.IntN(4)-1, 0) { // damage half of the bodies
			const special = `"\{}[],: `
			at := random.IntN(len(body))
			body = body[:at] + string(special[random.IntN(len(special))]) + body[at+random.IntN(2):]
		}
		got := checkAgainstEncodingJSON(t, keys[i%len(keys)], body, uint64(i))
		faults[got.fault]++
		kinds[got.kind]++
	}
	if min(faults[BodyInvalid], faults[BodyAmbiguous], kinds[MemberText], kinds[MemberOther]) < 100 {
		t.Errorf("random bodies gave the faults %v and kinds %v, want at least 100 each of invalid, ambiguous, text and other", faults, kinds)
	}
}

func withMember(rt *core.Route, name string, m core.MemberMatch) *core.Route {
	rt.Name = name
	rt.Match.JSON = append(rt.Match.JSON, m)
	return rt
}

func modelIs(values ...string) core.MemberMatch {
	return core.MemberMatch{Path: "model", Values: values}
}

// routeOfBody returns the name of the route for a request with a body, and whether the body was read.
func routeOfBody(lv *core.ListenerView, client, target, body string) (name string, read bool) {
	r := &core.Request{Method: "POST", Host: "h", Target: target, Client: netip.MustParseAddr(client)}
	rt, read := MatchHead(lv, r, false)
	if read {
		var b BodyScan
		b.ResetForMatch(lv, r, false)
		b.Write([]byte(body))
		b.End()
		rt = MatchBody(lv, r, false, &b)
	}
	if rt == nil {
		return "", read
	}
	return rt.Name, read
}

func TestRoutesWithMembersKeepTheirOrder(t *testing.T) {
	early := routeFor(t, "/v1/audio/*")
	rest := routeFor(t, "/v1/*")
	early.Name = "early"
	rest.Name = "rest"
	lv := listenerWith(early,
		withMember(withMember(routeFor(t, "/v1/*"), "", modelIs("big")), "stream", core.MemberMatch{Path: "stream", Values: []string{"true"}}),
		withMember(routeFor(t, "/v1/*"), "big", modelIs("big", "big:latest")),
		withMember(routeFor(t, "/v1/*"), "default", core.MemberMatch{Path: "model", Values: []string{"small"}, Absent: true}),
		withMember(routeFor(t, "/v1/*"), "tools", core.MemberMatch{Path: "tools", Any: true}),
		rest)
	for body, want := range map[string]string{
		`{"stream":true,"model":"big"}`: "stream", `{"stream":false,"model":"big"}`: "big", `{"model":"big:latest","tools":[]}`: "big",
		`{"model":"small"}`: "default", `{"model":null}`: "default", `{"model":false}`: "default", `{}`: "default",
		`{"model":"x","tools":[]}`: "tools", `{"model":"x","tools":null}`: "rest", `{"model":"BIG"}`: "rest", `{"model":["big"]}`: "rest", `{"model":""}`: "rest",
	} {
		if got, read := routeOfBody(lv, "10.0.0.1", "/v1/chat", body); got != want || !read {
			t.Errorf("body %s: route %q, body read = %t; want %q, true", body, got, read, want)
		}
	}
	for target, want := range map[string]string{"/v1/audio/x": "early", "/other": "last"} {
		if got, read := routeOfBody(lv, "10.0.0.1", target, `{"model":"big"}`); got != want || read {
			t.Errorf("target %s: route %q, body read = %t; want %q, false", target, got, read, want)
		}
	}
	if rt := Match(lv, &core.Request{Method: "GET", Target: "/v1/chat"}); rt.Name != "default" {
		t.Errorf("a request without a body got the route %q, want default", rt.Name)
	}
}

func TestRestrictionsHoldWithMembers(t *testing.T) {
	const outsider = "203.0.113.1"
	page := withMember(routeFor(t, "/{page}"), "page", modelIs("big"))
	admin := withMember(restricted(routeFor(t, "/admin/*")), "admin", core.MemberMatch{Path: "op", Any: true})
	lv := listenerWith(page, admin)
	for _, c := range []struct {
		target, body, want string
		read               bool
	}{
		{"/admin%2Fx", `{"model":"big","op":1}`, "admin", true},
		{"/admin%2Fx", `{"model":"big"}`, "page", true},
		{"//ADMIN/x", `{"op":1}`, "admin", true},
		{"/admin/x", `{}`, "last", true},
	} {
		if got, read := routeOfBody(lv, outsider, c.target, c.body); got != c.want || read != c.read {
			t.Errorf("%s with the body %s: route %q, body read = %t; want %q, %t", c.target, c.body, got, read, c.want, c.read)
		}
	}
	lv.Routes = lv.Routes[:2]
	if got, read := routeOfBody(lv, outsider, "/admin/x", `{}`); got != "admin" || read {
		t.Errorf("a client that no route admits: route %q, body read = %t; want admin, false", got, read)
	}
}

func TestScanSearchesOnlyForRoutesThatMayMatch(t *testing.T) {
	member := func(pattern, path string) *core.Route {
		return withMember(routeFor(t, pattern), path, core.MemberMatch{Path: path, Any: true})
	}
	lv := listenerWith(member("/v1/*", "a"), member("/v2/*", "b"), member("/v1/*", "c"), member("/v1/*", "a"), routeFor(t, "/*"), member("/v1/*", "d"))
	var b BodyScan
	b.ResetForMatch(lv, &core.Request{Method: "POST", Target: "/v1/x"}, false)
	if got := b.MemberPaths(); !slices.Equal(got, []string{"a", "c"}) {
		t.Errorf("MemberPaths() = %q, want a and c", got)
	}
}
