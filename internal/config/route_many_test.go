package config

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unsafe"

	"roost/internal/config/changes"
	"roost/internal/core"
	"roost/internal/traffic/route"
)

// routeShapes returns ways to write many routes. The lines of a shape each make an equal block of the
// file. N stands for a route's number in its block, and X and Y for its last two digits and the others.
func routeShapes() map[string][]string {
	return map[string][]string{
		"redirect":    {`match: { host: shop.example.com, path: /old/N }, redirect: /new`},
		"capture":     {`match: { path: "/{lang}/pN" }, respond: 410`},
		"choice":      {`match: { path: "/(en|de)/(all|pN)/*" }, pool: app`},
		"list":        {`match: { path: [ /common, /aN, /b/N ] }, pool: app`},
		"header":      {`match: { headers: { tenant: tN } }, pool: app`},
		"query":       {`match: { path: /index.php, query: { id: N } }, redirect: /new`},
		"client":      {`match: { client: [ 10.X.Y.0/24, "2001:db8:X:Y::1" ] }, rate: 10/s, pool: app`},
		"json":        {`match: { json: { model: [ mN, "mN:latest" ] } }, pool: app`},
		"grid":        {`match: { host: [ hX.example, www.hX.example ], path: [ /pY, /pY/ ] }, allow: 10.0.0.0/8, pool: app`},
		"sites":       {`match: { host: hN.example, path: /admin/* }, allow: 10.0.0.0/8, pool: app`, `match: { host: hN.example }, pool: app`},
		"bypass":      {`match: { host: a.example, path: "/{lang}/pN" }, respond: 403`, `match: { host: [ a.example, b.example ], path: "/{lang}/pN" }, pool: app`},
		"duplicates":  {`match: { host: a.example, path: /admin/* }, respond: 403`},
		"listeners":   {`match: { listener: web, path: /a }, pool: app`, `match: { listener: inner, path: /a }, pool: app`},
		"rate":        {`match: { path: "/{tenant}/pN" }, rate: 10/s, pool: app`},
		"rewrite":     {`match: { path: /old/N/* }, rewrite: /new/N/*, pool: app`, `match: { path: /admin/N/* }, allow: 10.0.0.0/8, pool: app`},
		"cookie":      {`match: { path: /pN }, key: "cookie:sN", pool: app`},
		"chain":       {`match: { listener: web, path: /pN }, pool: chain`, `match: { listener: inner, path: /pN }, pool: app`},
		"shared file": {`match: { path: /pN }, respond: { status: 410, file: gone.html }`},
	}
}

func fileWithRoutes(shape []string, n int) []byte {
	var b strings.Builder
	b.WriteString("listeners: { web: { address: ':80' }, inner: { address: ':81' } }\n")
	b.WriteString("pools: { app: { nodes: [ 'a:1' ] }, chain: { nodes: [ '127.0.0.1:81' ] } }\nroutes:\n")
	for _, line := range shape {
		for i := range n / len(shape) {
			fmt.Fprintf(&b, "- { %s }\n", strings.NewReplacer("N", strconv.Itoa(i), "X", strconv.Itoa(i%100), "Y", strconv.Itoa(i/100)).Replace(line))
		}
	}
	return []byte(b.String())
}

// loadRoutes parses a configuration in which every file has the same 64 KiB. It counts the reads.
func loadRoutes(t testing.TB, text []byte) (cfg *core.Config, reads int) {
	t.Helper()
	w := system{dir: "/etc/roost", state: "/var/lib/roost", now: today}
	w.read = func(string) ([]byte, error) {
		reads++
		return make([]byte, 64<<10), nil
	}
	cfg, ds := parse("roost.yaml", text, w)
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %s", ds[0].String())
	}
	return cfg, reads
}

func TestRoutesShareOneCopyOfAFile(t *testing.T) {
	cfg, reads := loadRoutes(t, fileWithRoutes(routeShapes()["shared file"], 10))
	if reads != 1 || len(cfg.Files) != 2 {
		t.Errorf("got %d reads and the watched files %q, want 1 read and 2 files", reads, cfg.Files)
	}
	first, last := cfg.Routes[0].Reply, cfg.Routes[9].Reply
	if unsafe.StringData(first.Body) != unsafe.StringData(last.Body) || last.Type != "text/html; charset=utf-8" {
		t.Errorf("the last route has its own copy of the body, or its type %q is not text/html; charset=utf-8", last.Type)
	}
}

func TestLoadRecordsTheSumsOfItsFiles(t *testing.T) {
	dir := t.TempDir()
	text := fileWithRoutes(routeShapes()["shared file"], 2)
	page := []byte("gone")
	for name, data := range map[string][]byte{"roost.yaml": text, "gone.html": page} {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cfg, ds, err := Load(filepath.Join(dir, "roost.yaml"))
	if cfg == nil {
		t.Fatalf("Load failed: %v, %v", ds, err)
	}
	if want := []core.Digest{sha256.Sum256(text), sha256.Sum256(page)}; !slices.Equal(cfg.FileSums, want) {
		t.Errorf("FileSums = %v, want %v", cfg.FileSums, want)
	}
	want := map[string][]byte{filepath.Join(dir, "roost.yaml"): text, filepath.Join(dir, "gone.html"): page}
	if !maps.EqualFunc(cfg.Texts, want, slices.Equal) {
		t.Errorf("Texts = %q, want %q", cfg.Texts, want)
	}
}

func TestListenersShareAPathIndex(t *testing.T) {
	cfg, _ := loadRoutes(t, fileWithRoutes(routeShapes()["capture"], 100))
	web := &cfg.Listeners[0]
	inner := &cfg.Listeners[1]
	if web.ByPath == nil || web.ByPath != inner.ByPath {
		t.Fatalf("the listeners have the path indexes %p and %p, want one shared index", web.ByPath, inner.ByPath)
	}
	if got := route.Match(&core.ListenerView{Routes: inner.Routes, ByPath: inner.ByPath}, &core.Request{Target: "/en/p57"}); got != inner.Routes[57] {
		t.Errorf("Match(/en/p57) = %+v, want route 57", got)
	}
}

func TestValueIndexUsesTheSlotsOfItsListener(t *testing.T) {
	text := `listeners:
  a: { address: ":80" }
  b: { address: ":81", request_headers: { X-Copy: "{header:X-Original}" } }
  c: { address: ":82" }
pools: { app: { nodes: [ "10.0.0.1:80" ] } }
routes:
`
	for i := range 20 {
		text += fmt.Sprintf("  - { match: { headers: { X-Tenant: t%d } } }\n", i)
	}
	slots := map[int]bool{}
	for _, l := range read(t, text).Listeners {
		slot := slices.Index(l.FieldNames, "x-tenant")
		slots[slot] = true
		r := &core.Request{Target: "/", Present: 1 << slot}
		r.Fields[slot] = "t17"
		if got := route.Match(&core.ListenerView{Routes: l.Routes, ByValue: l.ByValue}, r); l.ByValue == nil || got != l.Routes[17] {
			t.Errorf("listener %s: value index %p, and tenant t17 matches %+v; want an index and route 17", l.Name, l.ByValue, got)
		}
	}
	if len(slots) < 2 {
		t.Error("all listeners have X-Tenant in the same slot, so the test checks nothing")
	}
}

// BenchmarkLoadRoutes does the work of a reload: it parses a file, computes its digest and lists the changes.
func BenchmarkLoadRoutes(b *testing.B) {
	shapes := routeShapes()
	for _, name := range slices.Sorted(maps.Keys(shapes)) {
		for _, n := range []int{1000, 10_000} {
			b.Run(fmt.Sprintf("%s/%d", name, n), func(b *testing.B) {
				text := fileWithRoutes(shapes[name], n)
				for b.Loop() {
					cfg, _ := loadRoutes(b, text)
					changes.ClusterDigest(cfg)
					changes.Between(cfg, cfg)
				}
			})
		}
	}
}
