package jwt

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
)

func TestClaimsAreReadStrictly(t *testing.T) {
	for claims, want := range map[string]string{
		`{"c":"x"}`:                           "x",
		" {\t\"c\" :\r\n\"x\" } ":             "x",
		`{"a":[1,{"c":"no"}],"c":"x"}`:        "x",
		`{"c":"\u0041\n\"\\\/\ud83d\ude00é"}`: "A\n\"\\/😀é",
		`{"\u0063":"x"}`:                      "x",
		`{"c":-1.5e+07}`:                      "-1.5e+07",
		`{"c":0}`:                             "0",
		`{"c":true}`:                          "true",
		`{"c":false,"d":null}`:                "false",
		`{"c":null}`:                          "none",
		`{"c":{}}`:                            "none",
		`{"c":[]}`:                            "none",
		`{"c":""}`:                            "none",
		`{"C":"x"}`:                           "none",
		`{"cc":"x"}`:                          "none",
		`{"":"x"}`:                            "none",
		`{}`:                                  "none",
		`[]`:                                  "none",
		`"c"`:                                 "none",
		``:                                    "none",
		`{"c":"x"`:                            "none",
		`{"c":"x"}}`:                          "none",
		`{"c":"x"} x`:                         "none",
		`{"c":"x",}`:                          "none",
		`{"c":"x" "d":1}`:                     "none",
		`{"c" "x"}`:                           "none",
		`{c:"x"}`:                             "none",
		`{"c":"x","c":"y"}`:                   "none", // servers disagree about which duplicate counts
		`{"c":1,"\u0063":"y"}`:                "none",
		`{"c":"x","d":01}`:                    "none",
		`{"c":+1}`:                            "none",
		`{"c":1.}`:                            "none",
		`{"c":.5}`:                            "none",
		`{"c":1e}`:                            "none",
		`{"c":-}`:                             "none",
		`{"c":tru}`:                           "none",
		`{"c":truex}`:                         "none",
		`{"c":NaN}`:                           "none",
		"{\"c\":\"a\nb\"}":                    "none",
		`{"c":"\x41"}`:                        "none",
		`{"c":"\u00g1"}`:                      "none",
		`{"c":"\ud83d"}`:                      "none",
		`{"c":"\ude00\ud83d"}`:                "none",
		`{"c":"\ud83dx"}`:                     "none",
		"\ufeff{\"c\":\"x\"}":                 "none",
		`{"c":}`:                              "none",
		`{"d":],"c":"x"}`:                     "none",
		`{"c":"x"]`:                           "none",
		`{"c":"x"}{}`:                         "none",
		`{"d":1,"d":2,"c":"x"}`:               "x",
		"{\"c\":\"a\xff\"}":                   "none", // servers disagree about how to repair invalid Unicode
		"{\"c\":\"x\",\"c\xff\":\"y\"}":       "none",
		`{"c":"x","c\ud83d":"y"}`:             "none",
		"{\"c\":\"x\",\"name\":\"Zo\xeb\"}":   "x",
		`{"c":"x","name":"\ud83d"}`:           "x",
		`{"c":"x","d":` + strings.Repeat("[", maxDepth) + strings.Repeat("]", maxDepth) + `}`:     "none",
		`{"c":"x","d":` + strings.Repeat("[", maxDepth-1) + strings.Repeat("]", maxDepth-1) + `}`: "x",
	} {
		got, ok := AppendClaim(nil, jwtOf(claims), "c")
		if !ok {
			got = []byte("none")
		}
		if string(got) != want {
			t.Errorf("claim c of %s = %q, want %q", claims, got, want)
		}
	}
	for _, token := range []string{"", ".", "..", "a.b", "a.e30.c.d", "a.e30.c.d.e", "a.eyJjIjoxfQ==.s", "a.eyJjIjoxfQ=.s", "a.eyJjIjoxfR.s",
		"a.eyJj+jox.s", "a. eyJjIjoxfQ.s", "a.eyJj\nIjoxfQ.s", "a.eyJj\r\n\r\nIjoxfQ.s", "a.eyJjIjoxfQA.s", "a.eyJjIjoxfQ" + strings.Repeat("A", maxToken) + ".s"} {
		if got, ok := AppendClaim(nil, token, "c"); ok {
			t.Errorf("AppendClaim of the malformed token %.40q = %q, want no claim", token, got)
		}
	}
	if got, ok := AppendClaim(nil, "a.eyJjIjoxfQ.s", "c"); !ok || string(got) != "1" {
		t.Errorf(`AppendClaim of a well-formed token = %q, %v; want "1", true`, got, ok)
	}
}

// TestClaimsAgreeWithEncodingJSON generates documents, corrupts some, and compares the claims with encoding/json.
func TestClaimsAgreeWithEncodingJSON(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	var value func(depth int) string
	names := []string{"a", "b", "c", "a.b", "b.c", "é", `\u0061`, ""}
	object := func(depth int) string {
		var members []string
		for _, i := range rnd.Perm(len(names))[:rnd.IntN(5)] {
			if names[i] == `\u0061` && rnd.IntN(2) == 0 {
				continue
			}
			members = append(members, fmt.Sprintf("\"%s\": %s", names[i], value(depth-1)))
		}
		return "{" + strings.Join(members, " ,") + "}"
	}
	value = func(depth int) string {
		if depth == 0 {
			return "1"
		}
		switch rnd.IntN(8) {
		case 0, 1, 2:
			return object(depth)
		case 3:
			return "[" + value(depth-1) + ", " + value(depth-1) + "]"
		case 4:
			return []string{"true", "false", "null"}[rnd.IntN(3)]
		case 5:
			return []string{"0", "-7", "1.5", "2e3", "-0.1E-2"}[rnd.IntN(5)]
		}
		return []string{`"x"`, `"\u00e9\t"`, `"\ud83d\ude00"`, `"ü"`, `""`}[rnd.IntN(5)]
	}
	found := 0
	for range 20000 {
		doc := object(5)
		if rnd.IntN(4) == 0 { // corrupt one byte
			b := []byte(doc)
			b[rnd.IntN(len(b))] = `{}[]",:\1x `[rnd.IntN(11)]
			doc = string(b)
		}
		claim := []string{"a", "b", "a.b", "a.b.c", "b.c", "é.a"}[rnd.IntN(6)]
		got, ok := AppendClaim(nil, jwtOf(doc), claim)
		want, state := modelClaim(doc, claim)
		switch {
		case state == "ambiguous":
			continue
		case !ok && state == "none":
		case ok && state == "found" && string(got) == want:
			found++
		default:
			t.Fatalf("claim %s of %s = %q, %v; want %q (%s) as in encoding/json", claim, doc, got, ok, want, state)
		}
	}
	if found < 1000 {
		t.Fatalf("only %d random documents had the claim, want at least 1000 for useful coverage", found)
	}
}

// modelClaim looks up a claim with encoding/json. A document is ambiguous if it has a duplicate name, a lone surrogate, or
// two members that lead to the claim. encoding/json accepts such documents; TestClaimsAreReadStrictly tests our behavior.
func modelClaim(doc, claim string) (text, state string) {
	d := json.NewDecoder(strings.NewReader(doc))
	d.UseNumber()
	var root map[string]any
	if !json.Valid([]byte(doc)) || d.Decode(&root) != nil {
		return "", "none"
	}
	if isAmbiguous(doc) {
		return "", "ambiguous"
	}
	var hits []any
	var look func(m map[string]any, claim string)
	look = func(m map[string]any, claim string) {
		for name, v := range m {
			if name == claim {
				hits = append(hits, v)
			}
			if rest, ok := strings.CutPrefix(claim, name+"."); ok {
				if inner, ok := v.(map[string]any); ok {
					look(inner, rest)
				}
			}
		}
	}
	look(root, claim)
	if len(hits) > 1 {
		return "", "ambiguous"
	}
	if len(hits) == 1 {
		switch v := hits[0].(type) {
		case string:
			if v != "" {
				return v, "found"
			}
		case json.Number:
			return v.String(), "found"
		case bool:
			return fmt.Sprint(v), "found"
		}
	}
	return "", "none"
}

// isAmbiguous reports whether doc has an object with a duplicate name, or a string in which encoding/json replaces a character.
func isAmbiguous(doc string) bool {
	d := json.NewDecoder(strings.NewReader(doc))
	var walk func() bool
	walk = func() bool {
		tok, err := d.Token()
		if err != nil {
			return true
		}
		seen := map[string]bool{}
		text, _ := tok.(string)
		found := strings.ContainsRune(text, '\ufffd')
		for tok == json.Delim('{') && d.More() {
			name, _ := d.Token()
			text, _ := name.(string)
			found = found || seen[text] || strings.ContainsRune(text, '\ufffd')
			seen[text] = true
			found = walk() || found
		}
		for tok == json.Delim('[') && d.More() {
			found = walk() || found
		}
		if _, open := tok.(json.Delim); open {
			d.Token()
		}
		return found
	}
	return walk()
}

func FuzzJWT(f *testing.F) {
	f.Add(`{"c":"x"}`, "c")
	f.Add(`{"a":{"c":-1.5e3},"b":[{},null,true]}`, "a.c")
	f.Add(`{"\u0063":"\ud83d\ude00"}`, "c")
	f.Add(`{"c":"x","c":"y"}`, "c")
	f.Fuzz(func(t *testing.T, doc, claim string) {
		token := "e30." + base64.RawURLEncoding.EncodeToString([]byte(doc)) + ".c2ln"
		got, ok := AppendClaim([]byte("p"), token, claim)
		again, ok2 := AppendClaim(make([]byte, 1, 9), token, claim)
		if ok != ok2 || (ok && string(got[1:]) != string(again[1:])) {
			t.Fatalf("AppendClaim depends on its buffer: got %q, %v and then %q, %v", got, ok, again, ok2)
		}
		if string(got[:1]) != "p" || (!ok && len(got) != 1) {
			t.Fatalf(`AppendClaim to the buffer "p" = %q, %v; want the "p" kept, and nothing appended on failure`, got, ok)
		}
		if ok && len(token) < 4000 {
			if !json.Valid([]byte(doc)) {
				t.Fatalf("AppendClaim = %q for the invalid JSON %q, want no claim", got[1:], doc)
			}
			if want, state := modelClaim(doc, claim); state == "none" || (state == "found" && string(got[1:]) != want) {
				t.Fatalf("claim %q of %q = %q, want %q (%s) as in encoding/json", claim, doc, got[1:], want, state)
			}
		}
		// A payload that is not base64 must not cause a panic.
		AppendClaim(nil, "a."+doc+".b", claim)
		head := base64.RawURLEncoding.EncodeToString([]byte(doc))
		if (&Keys{}).Verify(doc, 0) || (&Keys{}).Verify(head+"."+head+".c2ln", 1) {
			t.Fatal("Verify without any keys = true, want false")
		}
	})
}

func jwtOf(claims string) string {
	e := base64.RawURLEncoding
	return e.EncodeToString([]byte(`{"alg":"RS256"}`)) + "." + e.EncodeToString([]byte(claims)) + ".c2ln"
}

// usualClaims are those of an access token.
const usualClaims = `{"iss":"https://login.example.com/","sub":"auth0|5f7c8ec7c33c6c004bbafe82","aud":["https://api.example.com","account"],"azp":"web",` +
	`"exp":1800000000,"iat":1799996400,"scope":"openid profile email","realm_access":{"roles":["user","billing"]},"name":"Zo\u00eb Smith","org":{"id":"acme"}}`

// measuredTokens returns tokens with the claim org.id. All but the usual one are near maxToken, and the deep one is rejected.
func measuredTokens() map[string]string {
	with := func(value string) string { return jwtOf(`{"a":` + value + `,"org":{"id":"acme"}}`) }
	return map[string]string{
		"usual":       jwtOf(usualClaims),
		"long string": with(`"` + strings.Repeat("x", 12000) + `"`),
		"many values": with("[" + strings.Repeat("1,", 6000) + "1]"),
		"deep":        with(strings.Repeat("[", 6000) + strings.Repeat("]", 6000)),
	}
}

func TestAppendClaimDoesNotAllocate(t *testing.T) {
	if budgettest.RaceEnabled {
		t.Skip("the race detector makes sync.Pool drop items")
	}
	if budgettest.Delegate(t) {
		return
	}
	buf := make([]byte, 0, 64)
	for name, token := range measuredTokens() {
		var found bool
		allocs := testing.AllocsPerRun(100, func() { _, found = AppendClaim(buf, token, "org.id") })
		if want := name != "deep"; allocs != 0 || found != want {
			t.Errorf("%s: AppendClaim = %v with %v allocations, want %v with 0", name, found, allocs, want)
		}
	}
}

func TestLongClaimIsCutAtMaxKey(t *testing.T) {
	token := jwtOf(`{"c":"` + strings.Repeat("x", core.MaxKey+1) + `"}`)
	for _, used := range []int{0, 10, core.MaxKey, core.MaxKey + 1} {
		got, ok := AppendClaim(make([]byte, used), token, "c")
		if want := max(used, core.MaxKey); !ok || len(got) != want {
			t.Errorf("AppendClaim after %d bytes = %d bytes, %v; want %d, true", used, len(got), ok, want)
		}
	}
}

func BenchmarkAppendClaim(b *testing.B) {
	tokens := measuredTokens()
	tokens["malformed"] = jwtOf(`{"` + strings.Repeat("x", 12000) + `":!}`)
	for name, token := range tokens {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			buf := make([]byte, 0, 64)
			for b.Loop() {
				AppendClaim(buf, token, "org.id")
			}
		})
	}
}
