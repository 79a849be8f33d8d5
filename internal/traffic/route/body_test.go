package route

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
)

func bodyRoute(t testing.TB, keys ...string) *core.Route {
	rt := &core.Route{}
	for _, key := range keys {
		rt.Keys = append(rt.Keys, messageRoute(t, key).Keys[0])
	}
	return rt
}

// keyOfBody writes body to a scan in pieces of the given sizes, for as long as the key needs more.
// It returns the key and the number of bytes written.
func keyOfBody(rt *core.Route, body string, size func() int) (string, int) {
	var b BodyScan
	b.Reset(rt)
	r := &core.Request{Body: &b}
	n := 0
	for n < len(body) && NeedsMoreBody(rt, r, &b, nil, 0) {
		piece := []byte(body[n:min(len(body), n+size())])
		b.Write(piece)
		n += len(piece)
		clear(piece) // the scan must not retain it
	}
	b.Stop()
	key, _ := Extract(rt, r, nil, 0)
	return string(key), n
}

func always(n int) func() int { return func() int { return n } }

// keyInAnyPieces fails if the key of body depends on how the body is split.
func keyInAnyPieces(t *testing.T, rt *core.Route, body string, seed uint64) string {
	t.Helper()
	want, _ := keyOfBody(rt, body, always(len(body)))
	random := rand.New(rand.NewPCG(seed, 0))
	for _, size := range []func() int{always(1), always(64), func() int { return 1 + random.IntN(7) }, func() int { return 1 + random.IntN(300) }} {
		if got, _ := keyOfBody(rt, body, size); got != want {
			t.Fatalf("key of the body %.200q in pieces = %q, want %q as in one piece", body, got, want)
		}
	}
	return want
}

func hashOf(text string) string {
	if text == "" {
		return ""
	}
	hash := core.Hash{Algo: core.SipHash13}
	return fmt.Sprintf("%016x", uint64(hash.Sum([]byte(text[:min(len(text), 4096)]))))
}

var longText = strings.Repeat("0123456789", 500)

// conversations holds request bodies, and the text that identifies each.
var conversations = [][2]string{
	// OpenAI Chat Completions.
	{`{"model":"m","messages":[{"role":"user","content":"hi"}]}`, "hi"},
	{`{"messages":[{"role":"system","content":"s"},{"role":"developer","content":[{"type":"text","text":"d"}]},{"role":"user","name":"n","content":"hi"},{"role":"user","content":"x"}]}`, "hi"},
	{`{"messages":[{"content":"s","role":"system"},{"content":null,"role":"assistant"},{"content":"hi","role":"user"}]}`, "hi"},
	{`{"tools":[{"messages":[{"role":"user","content":"t"}],"a":"]}\"\\"}],"messages":[{"content":[{"text":"h","type":"text"},{"text":"i"}],"role":"user"}]}`, "hi"},
	{" {\n\t\"messages\" : [ { \"role\" : \"user\" , \"content\" : [ \"hi\" ] } ] }", "hi"},
	{`{"messages":[{"role":"user","content":[{"type":"image_url","image_url":{"detail":"low","url":"data:a"}},{"type":"text","text":"?"}]}]}`, "data:a?"},
	{`{"messages":[{"role":"user","content":[{"type":"input_audio","input_audio":{"data":"AA","format":"wav"}}]}]}`, "AA"},
	{`{"messages":[{"role":"user","content":[{"type":"file","file":{"filename":"a.pdf","file_id":"f1"}}]}]}`, "f1"},
	// Anthropic Messages.
	{`{"system":[{"type":"text","text":"s"}],"messages":[{"role":"user","content":[{"cache_control":{"type":"ephemeral","ttl":"1h"},"type":"text","text":"hi","citations":[{"url":"u"}]}]}]}`, "hi"},
	{`{"messages":[{"role":"user","content":[{"type":"image","source":{"type":"base64","media_type":"image/png","data":"iVBO"}}]}]}`, "iVBO"},
	{`{"messages":[{"role":"user","content":[{"type":"document","title":"t","source":{"type":"content","content":[{"type":"text","text":"d"}]}}]}]}`, "d"},
	{`{"messages":[{"role":"user","content":[{"type":"tool_result","tool_use_id":"1","content":"r"}]}]}`, "r"},
	// OpenAI Responses.
	{`{"instructions":"s","prompt":{"id":"p","variables":{"text":"v"}},"input":"hi"}`, "hi"},
	{`{"input":[{"type":"reasoning","content":[{"text":"r"}]},{"type":"message","role":"user","content":[{"type":"input_text","text":"hi"}]}]}`, "hi"},
	{`{"input":[{"role":"user","content":[{"type":"input_image","detail":"auto","file_id":null,"image_url":"https://a"}]}]}`, "https://a"},
	{`{"previous_response_id":"r","input":[{"type":"function_call_output","call_id":"c","output":"o"}]}`, ""},
	// OpenAI Completions.
	{`{"prompt":"hi","suffix":"s"}`, "hi"},
	{`{"prompt":["hi","x"]}`, "hi"},
	{`{"prompt":[1, 23,4]}`, "1,23,4,"},
	{`{"prompt":[[1,23,4],[5]]}`, "1,23,4,"},
	// Escapes.
	{`{"m\u0065ssages":[{"r\u006fle":"\u0075ser","content":"\u00e9\ud83d\ude00\/\n\"\\"}]}`, "é😀/\n\"\\"},
	{`{"input":"\ud83dx\ude00\ud83d\ud83d\ude00\ud83d\n\ud83d"}`, "\ufffdx\ufffd\ufffd😀\ufffd\n\ufffd"},
	// Long messages are truncated, so their end is not needed.
	{`{"input":"` + longText, longText},
	{`{"messages":[{"content":"s` + longText + `","role":"system"},{"content":[{"text":"` + longText + `\""},{"text":"x"}],"role":"user"`, longText},
	{`{"input":"` + longText[:4095] + `\u00e9"}`, longText[:4095] + "é"},
	// Bodies without a user message.
	{`{"messages":[{"role":"user","content":""},{"role":"user","content":[]},{"role":"user","content":"hi"}]}`, "hi"},
	{`{"messages":[{"role":"users","content":"x"},{"content":"x"},{"role":null,"content":"x"},7]}`, ""},
	{`{"messages":[{"role":"user","content":"hi`, ""},
	{`{"messages":"hi","a":{"input":"hi"}}`, ""},
	{`[{"input":"hi"}]`, ""},
	{"\x1f\x8b\x08", ""},
}

func TestConversationKeys(t *testing.T) {
	for _, rt := range []*core.Route{bodyRoute(t, "conversation"), bodyRoute(t, "json:messages.0.content.0.x", "json:id", "conversation")} {
		for _, c := range conversations {
			if got := keyInAnyPieces(t, rt, c[0], 1); got != hashOf(c[1]) {
				t.Errorf("conversation key of %.200s = %q, want the hash of %.20q", c[0], got, c[1])
			}
		}
	}
}

func TestConversationKeyIsStableAcrossVersions(t *testing.T) {
	if got, _ := keyOfBody(bodyRoute(t, "conversation"), `{"input":"hi"}`, always(99)); got != "43bde67df112d15b" {
		t.Errorf("conversation key = %s, want 43bde67df112d15b", got)
	}
}

func TestConversationMayNameACapture(t *testing.T) {
	if isSource("conversation") {
		t.Error(`isSource("conversation") = true, want false so that a capture can have this name`)
	}
	if p, err := ParseKey("{conversation}", Scope{Captures: []string{"conversation"}}); err != nil || p.Ops[0].From != core.FromCapture {
		t.Errorf("ParseKey({conversation}) = %+v, %v; want a key from the capture", p, err)
	}
}

func TestBodyScanStopsOnceTheKeyIsKnown(t *testing.T) {
	const body = `{"a":"1","input":"hi","b":{"c":2},"z":0}`
	for _, c := range []struct {
		keys       []string
		key, after string
	}{
		{[]string{"json:a", "conversation"}, "1", `"1"`},
		{[]string{"conversation", "json:z"}, hashOf("hi"), `"hi"`},
		{[]string{"json:b.c", "conversation"}, "2", `2}`},
		{[]string{"json:b", "json:a"}, "1", `"b":{`},
		{[]string{"json:x", "conversation"}, hashOf("hi"), `0}`},
		{[]string{"{json:b.c}/{json:a}/{json:a}/{conversation}"}, "2/1/1/" + hashOf("hi"), `2}`},
	} {
		if key, n := keyOfBody(bodyRoute(t, c.keys...), body+"   ", always(1)); key != c.key || !strings.HasSuffix(body[:n], c.after) {
			t.Errorf("keys %s: got %q after reading %s, want %q after reading up to %s", c.keys, key, body[:n], c.key, c.after)
		}
	}
}

func TestBodyScanEndsAtItsLimits(t *testing.T) {
	const piece, first, last = 64 << 10, `{"input":"hi","a":"`, `","id":"k"}`
	rt := bodyRoute(t, "json:id", "conversation")
	fill := strings.Repeat("x", MaxBodyScan+piece)
	fits := MaxBodyScan - len(first) - len(last) + 1
	for name, c := range map[string]struct {
		body, key string
		read      int
	}{
		"at the limit":   {first + fill[:fits] + last, "k", MaxBodyScan},
		"past the limit": {first + fill[:fits+1] + last, hashOf("hi"), MaxBodyScan},
		"endless string": {first + fill, hashOf("hi"), MaxBodyScan},
		"deepest":        {`{"a":` + strings.Repeat("[", 63) + strings.Repeat("]", 63) + `,"id":"k"}`, "k", piece},
		"too deep":       {`{"a":` + strings.Repeat("[", 64) + strings.Repeat("]", 64) + `,"id":"k"}`, "", piece},
		"deep":           {`{"a":` + strings.Repeat("[", 1<<20), "", piece},
		"deep content":   {`{"messages":[{"content":` + strings.Repeat("[", 1<<20), "", piece},
		"many members":   {`{"input":"hi",` + strings.Repeat(`"":0,`, 1<<20), hashOf("hi"), 6 * piece},
		"many escapes":   {`{"` + strings.Repeat(`\u000a`, 1<<20), "", 7 * piece},
		"not JSON":       {fill, "", piece},
	} {
		if key, n := keyOfBody(rt, c.body, always(piece)); key != c.key || n > c.read {
			t.Errorf("%s: got the key %q after %d bytes, want %q after at most %d", name, key, n, c.key, c.read)
		}
	}
}

// agentBody returns a request of about 400 KB in which tools precede messages full of source code.
func agentBody() []byte {
	code := strings.Repeat("\tif err := f(x[i], \"a\\n\"); err != nil {\n\t\treturn fmt.Errorf(\"f: %w\", err)\n\t}\n", 20)
	tool := `{"name":"read","description":"Reads a file.","input_schema":{"type":"object","properties":{"path":{"type":"string"}},"required":["path"]}},`
	message := `{"role":"user","content":[{"type":"text","text":` + strconv.Quote(code) + `}]},`
	return []byte(`{"tools":[` + strings.Repeat(tool, 400) + `{}],"messages":[` + strings.Repeat(message, 175) + `{}]}`)
}

func findKeyIn(t testing.TB, body []byte, keys ...string) func() {
	var b BodyScan
	rt := bodyRoute(t, keys...)
	r := &core.Request{Body: &b}
	scratch := make([]byte, 0, core.MaxKey)
	return func() {
		b.Reset(rt)
		b.Write(body)
		Extract(rt, r, scratch, 0)
	}
}

func TestBodyScanAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	if n := testing.AllocsPerRun(5, findKeyIn(t, agentBody(), "json:id", "{json:tools.70.name}{conversation}")); n > 0 {
		t.Errorf("scanning a body for keys: %v allocations, want 0", n)
	}
}

func BenchmarkBodyScan(b *testing.B) {
	for _, c := range [][2]string{
		{"agent", string(agentBody())},
		{"brackets", `{"a":[` + strings.Repeat("[]", 200_000)},
		{"members", `{` + strings.Repeat(`"":0,`, 80_000)},
		{"messages", `{"messages":[` + strings.Repeat("{},", 130_000)},
		{"escapes", `{"` + strings.Repeat(`\n`, 200_000)},
	} {
		b.Run(c[0], func(b *testing.B) {
			find := findKeyIn(b, []byte(c[1]), "json:prompt_cache_key", "conversation")
			b.SetBytes(int64(len(c[1])))
			for b.Loop() {
				find()
			}
		})
	}
}

func checkSkip(t *testing.T, k skipper, in []byte) {
	fast := k
	portable := k
	if got, want := fast.skip(in), portable.skipBytes(in); got != want || fast != portable {
		t.Fatalf("skip(%q) from state %+v = %d with state %+v, want %d with %+v as from skipBytes", in, k, got, fast, want, portable)
	}
}

func TestSkipMatchesPortableCode(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 20_000 {
		special := []string{`"\{}[]`, `\\\"`, `\`, `[{]}`, "\"[;\xfb\x02|"}[random.IntN(5)]
		in := bytes.Repeat([]byte("x"), random.IntN(400))
		rarity := 1 + random.IntN(20)
		for i := range in {
			if random.IntN(rarity) == 0 {
				in[i] = special[random.IntN(len(special))]
			}
		}
		k := skipper{nest: random.IntN(9), maxNest: 8 + random.IntN(20), escaped: random.IntN(2) == 0}
		k.inString = k.nest == 0 || random.IntN(2) == 0
		checkSkip(t, k, in)
	}
}

// member is a member of an object, or an element of an array named by its index.
type member struct {
	name  string
	value any
}

type (
	jsonObject []member
	jsonArray  []member
)

// decodeInOrder decodes a valid value with encoding/json, keeping the order of members and duplicates.
func decodeInOrder(d *json.Decoder) any {
	token, _ := d.Token()
	open, ok := token.(json.Delim)
	if !ok {
		return token
	}
	var items []member
	for d.More() {
		name := strconv.Itoa(len(items))
		if open == '{' {
			token, _ = d.Token()
			name = token.(string)
		}
		items = append(items, member{name, decodeInOrder(d)})
	}
	d.Token()
	if open == '{' {
		return jsonObject(items)
	}
	return jsonArray(items)
}

func itemsOf(v any) []member {
	if object, ok := v.(jsonObject); ok {
		return object
	}
	array, _ := v.(jsonArray)
	return array
}

// modelPath is a model of json:PATH.
func modelPath(v any, path string) (value string, found bool) {
	for _, m := range itemsOf(v) {
		if m.name == path {
			switch m.value.(type) {
			case string, json.Number, bool:
				value = fmt.Sprint(m.value)
			}
			return value[:min(len(value), core.MaxKey)], true
		}
		if rest, ok := strings.CutPrefix(path, m.name+"."); ok && rest != "" {
			if value, found = modelPath(m.value, rest); found {
				return value, true
			}
		}
	}
	return "", false
}

func modelContent(v any) (text string) {
	if s, ok := v.(string); ok {
		return s
	}
	_, inArray := v.(jsonArray)
	for _, m := range itemsOf(v) {
		names := "content source file image_url input_audio audio_url video_url"
		if _, ok := m.value.(string); ok {
			names = "text content data url image_url file_id file_data file_url"
		}
		if inArray || slices.Contains(strings.Fields(names), m.name) {
			text += modelContent(m.value)
		}
	}
	return text
}

// modelConversation returns the text of the first user message. ok is false if the body has a shape
// whose result is unspecified, such as a message with two roles.
func modelConversation(body any) (text string, ok bool) {
	members, _ := body.(jsonObject)
	for _, m := range members {
		list, _ := m.value.(jsonArray)
		if s, _ := m.value.(string); s != "" && (m.name == "input" || m.name == "prompt") {
			return s, true
		}
		if m.name == "prompt" && list != nil {
			return "", false
		}
		for i := 0; i < len(list) && (m.name == "input" || m.name == "messages"); i++ {
			message, _ := list[i].value.(jsonObject)
			fields := map[string]any{}
			for _, f := range message {
				fields[f.name] = f.value
			}
			if len(fields) < len(message) {
				return "", false
			}
			if role, _ := fields["role"].(string); role == "user" && modelContent(fields["content"]) != "" {
				return modelContent(fields["content"]), true
			}
		}
	}
	return "", true
}

func FuzzBodyKeys(f *testing.F) {
	for _, c := range conversations {
		f.Add(c[0], "messages.0.content", uint64(0))
	}
	f.Add(`{"a":{"x":[1,{"b":2}]},"a.b":[true,-0.5e+3],"a":{"b":[0,1]}}`, "a.b.1", uint64(1))
	f.Add(`{"task":{"a":["}"],"kind":"big"},"input":"hi"}`, "task.a.0", uint64(2))
	for _, c := range memberCases() {
		f.Add(strings.ReplaceAll(c.body, "model", "task"), c.path, uint64(3))
	}
	f.Fuzz(func(t *testing.T, body, path string, seed uint64) {
		p, err := ParseKey("json:"+path, Scope{})
		if err != nil || len(p.Ops) != 1 || p.Ops[0].Name != path {
			return
		}
		checkSkip(t, skipper{nest: int(seed % 4), maxNest: 9, inString: seed%4 == 0}, []byte(body))
		value := keyInAnyPieces(t, bodyRoute(t, "json:"+path), body, seed)
		chat := keyInAnyPieces(t, bodyRoute(t, "conversation"), body, seed)
		both := keyInAnyPieces(t, bodyRoute(t, "{json:"+path+"}{conversation}"), body, seed)

		keys := bodyRoute(t, "json:"+path, "conversation")
		checkAgainstEncodingJSON(t, keys, body, seed)
		if CheckMemberPath(path) == nil {
			memberInAnyPieces(t, path, keys, body, seed)
		}

		// encoding/json allows deeper nesting, and replaces invalid UTF-8.
		if !json.Valid([]byte(body)) || !utf8.ValidString(body) || strings.Count(body, "[")+strings.Count(body, "{") > maxJSONDepth {
			return
		}
		d := json.NewDecoder(strings.NewReader(body))
		d.UseNumber()
		tree := decodeInOrder(d)
		if want, _ := modelPath(tree, path); value != want && !strings.Contains(want, "\ufffd") && len(want) < core.MaxKey {
			t.Errorf("key json:%s = %q, want %q", path, value, want)
		}
		if text, ok := modelConversation(tree); ok && chat != hashOf(text) {
			t.Errorf("conversation key = %q, want the hash of %q", chat, text)
		}
		if want := value + chat; value != "" && chat != "" && both != want[:min(len(want), core.MaxKey)] {
			t.Errorf("key that combines both parts = %q, want %q", both, want)
		}
	})
}
