package explain_test

import (
	"encoding/base64"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"os"
	"reflect"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/crypto/bcrypt"

	"roost/internal/config"
)

var seeds = flag.Uint64("seeds", 12, "number of configurations on which explain is compared with the engine")

type generator struct{ *rand.Rand }

func (g generator) oneOf(options ...string) string { return options[g.IntN(len(options))] }

// rarely returns one of the options in a quarter of the calls, and otherwise "".
func (g generator) rarely(options ...string) string { return g.oneOf("", "", "", g.oneOf(options...)) }

func (g generator) route(users string) string {
	match := g.oneOf("listener: [ web, secure ], ", "listener: web, ", "listener: [ web, plain ], ") +
		g.oneOf(`path: "/a/*", `, `path: "/b/*", `, `path: "/a/{id}", `, "path: /c, ", `path: "/*", `) +
		g.oneOf("", "methods: POST, ", "client: 10.0.0.0/8, ", "json: { model: big }, ", "host: example.com, ")
	rules := g.rarely("allow: 10.0.0.0/8, ", "allow: 127.0.0.1, ") + g.rarely("rate: 3/h, ", "rate: { limit: 2/h, by: key }, ") +
		g.rarely("auth: { pool: login, path: /auth, copy: X-Org }, ", fmt.Sprintf("auth: { users: %q }, ", users))
	action := g.rarely("respond: 403", "respond: 204", `redirect: "/*"`, "send_to: all, pool: cache")
	if action == "" {
		action = g.rarely(`rewrite: "/*", `, `rewrite: "/b/*", `) + g.rarely("on_missing_key: reject, ", "on_missing_key: client_ip, ") +
			"key: " + g.oneOf("path", "none", "user", "conversation", `"header:X-Org"`, `"cookie:sid"`, `"cookie:lb", on_missing_key: set_cookie`,
			`[ "query:k", "json:user" ]`, `"{json:user}/{method}"`, `{ from: "query:k", lower: true }`) +
			", pool: " + g.oneOf("cache", "sessions", "chats", "rooms")
	}
	return fmt.Sprintf("  - { match: { %s}, %s%s }\n", match, rules, action)
}

// config returns a configuration with those generated routes that the parser accepts.
func (g generator) config(users string) string {
	text := `
listeners:
  web: { address: "127.0.0.1:8080", trusted_proxies: 127.0.0.1, limits: { body: 1KiB } }
  secure: { address: "127.0.0.1:8443" }
  plain: { address: "127.0.0.1:8082", trusted_proxies: 127.0.0.1, redirect: "https:8443" }
  raw: { address: "127.0.0.1:1883", protocol: tcp }
pools:
  cache: { keeps: cache, nodes: [ a=@0, b=@1, c=@2 ] }
  sessions: { keeps: sessions, nodes: [ a=@0, b=@1, c=@2 ] }
  chats: { keeps: conversations, nodes: [ a=@0, b=@1, c=@2 ] }
  rooms: { keeps: rooms, nodes: [ a=@0, b=@1, c=@2 ] }
  login: { nodes: [ l=@3 ] }
routes:
  - { match: { listener: [ web, secure ], path: /ping }, respond: 200 }
  - { match: { listener: raw }, pool: cache, ` + g.oneOf("", "rate: 3/h, ") +
		g.oneOf("allow: 10.0.0.0/8", "key: client_ip", `name: bytes, key: "bytes[0:3]"`) + " }\n"
	for range 12 {
		longer := text + g.route(users)
		if _, diags := config.Parse("test.yaml", []byte(strings.ReplaceAll(longer, "@", "127.0.0.1:900"))); !diags.Failed() {
			text = longer
		}
	}
	return text
}

func (g generator) request() request {
	key := fmt.Sprint("Key", g.IntN(8))
	q := request{port: g.oneOf("8080", "8080", "8080", "8080", "8443", "8082", "1883"), method: g.oneOf("GET", "GET", "POST", "POST", "HEAD", "OPTIONS")}
	q.target = g.oneOf("/a", "/b", "/c", "/a", "/b", g.oneOf("/A", "//b", "/%61")) + g.oneOf("", "/"+key, "/"+key, g.oneOf("/", "/../b/x", "/b/x", "//x", "/x%2Fy")) + g.oneOf("", "?k="+key)
	if q.method == "POST" {
		q.body = g.oneOf(`{"model":"big","user":"`+key+`"}`, `{"user":"`+key+`"}`, `{"messages":[{"role":"user","content":"`+key+`"}]}`,
			g.oneOf("", "text", `{"model":"big","Model":"x"}`, strings.Repeat("x", 2000)))
	}
	for _, f := range []string{
		"Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte("<user>:secret")),
		g.oneOf("", "X-Org: "+key), g.oneOf("", "Cookie: sid="+key, "Cookie: lb="+key),
		g.rarely("X-Forwarded-For: 10.0.0.7"), g.rarely("X-Forwarded-Proto: https"),
		g.rarely("Max-Forwards: 0", "Upgrade: h2c", "Content-Encoding: gzip", "Origin: https://other.test", "Bad Name: x"),
	} {
		if f != "" {
			q.fields = append(q.fields, f)
		}
	}
	return q
}

func TestExplainAgreesWithEngineAndChangesNothing(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	users := t.TempDir() + "/users"
	if err := os.WriteFile(users, fmt.Appendf(nil, "<user>:%s\n", hash), 0o600); err != nil {
		t.Fatal(err)
	}
	reasons := map[string]int{}
	for seed := range *seeds {
		g := generator{rand.New(rand.NewPCG(seed, 0))}
		text := g.config(users)
		r := startRig(t, text)
		for range 80 {
			reasons[r.compare(g.request()).reason]++
		}
		r.stop()
		before := r.checksum()
		for range 80 {
			r.explain(g.request())
		}
		if r.checksum() != before {
			t.Error("explain has changed a pool or the rate limiter")
		}
		if t.Failed() {
			t.Fatalf("seed %d has the configuration:%s", seed, text)
		}
	}
	t.Log(reasons)
	for _, reason := range strings.Fields("no_route address_forbidden too_many_requests key_missing https_required body_too_large json_ambiguous") {
		if reasons[reason] == 0 {
			t.Errorf("no generated request ended with %s", reason)
		}
	}
}

// checksum covers the rate limiter and the pools, with their counters, samples and remembered keys.
func (r *rig) checksum() uint32 {
	sum := crc32.NewIEEE()
	writeMemory(sum, reflect.ValueOf(r.snap.Pools))
	writeMemory(sum, reflect.ValueOf(r.live.Rates))
	return sum.Sum32()
}

// writeMemory writes the memory that v refers to. It follows no pointers in long lists, which hold numbers.
func writeMemory(w io.Writer, v reflect.Value) {
	switch t := v.Type(); v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			w.Write(unsafe.Slice((*byte)(v.UnsafePointer()), t.Elem().Size()))
			writeMemory(w, v.Elem())
		}
	case reflect.Slice:
		w.Write(unsafe.Slice((*byte)(v.UnsafePointer()), v.Len()*int(t.Elem().Size())))
		fallthrough
	case reflect.Array:
		for i := 0; i < v.Len() && v.Len() < 100; i++ {
			writeMemory(w, v.Index(i))
		}
	case reflect.Struct:
		if t.PkgPath() == "sync/atomic" && strings.HasPrefix(t.Name(), "Pointer[") {
			writeMemory(w, reflect.NewAt(t, v.Addr().UnsafePointer()).MethodByName("Load").Call(nil)[0])
			return
		}
		for i := range v.NumField() {
			writeMemory(w, v.Field(i))
		}
	}
}
