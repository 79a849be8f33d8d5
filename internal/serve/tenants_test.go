package serve

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
)

// withTenantLines returns a tenantFile with a tenants file, and a function that rewrites the latter.
func withTenantLines(t *testing.T) (text string, rewrite func(lines string)) {
	name := filepath.Join(t.TempDir(), "tenants.csv")
	rewrite = func(lines string) {
		if err := os.WriteFile(name, []byte(lines), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return strings.Replace(tenantFile(t), "shards: a", fmt.Sprintf("shards: a, tenants: %q", name), 1), rewrite
}

func TestShortenedFileCannotUndoAMove(t *testing.T) {
	t.Parallel()
	text, rewrite := withTenantLines(t)
	rewrite("zeta,held\nzeta,a\nacme,held\nacme,b\n")
	lb := start(t, text, testOptions{})
	rewrite("acme,b\n")
	if r := lb.Remap(t.Context(), false); r.OK {
		t.Error("--remap has accepted a move without its hold")
	}
	lb.wantResponse("/t/acme", "b /t/acme")
	rewrite("acme,held\nacme,b\n")
	if r := lb.Remap(t.Context(), true); !r.OK || !strings.Contains(fmt.Sprint(r.Changes), `"zeta" on a is no longer listed`) {
		t.Errorf("the dry run does not name the tenant that loses its line: %+v", r)
	}
	if r := lb.Remap(t.Context(), false); !r.OK {
		t.Errorf("--remap has refused a move with its hold: %+v", r)
	}
	lb.wantResponse("/t/acme", "b /t/acme")
}

func TestStatusShowsAnOlderTenantsFileBesideAnotherLayout(t *testing.T) {
	t.Parallel()
	text, rewrite := withTenantLines(t)
	rewrite("acme,held\nacme,b\n")
	start(t, text, testOptions{}).end()
	rewrite("")
	for _, edit := range [][2]string{{"shards: a", "shards: [ a, b ]"}, {"/t/*", "/u/*"}} {
		lb := start(t, strings.Replace(text, edit[0], edit[1], 1), testOptions{})
		if got := fmt.Sprint(lb.Status().Problems); !strings.Contains(got, "layout_changed") || !strings.Contains(got, "with the 2 valid lines") {
			t.Errorf("with %s, the problems are %s; want both the layout and the tenants file", edit[1], got)
		}
		lb.end()
	}
}

func TestCommandsCannotGiveATenantAnotherMachine(t *testing.T) {
	t.Parallel()
	text, rewrite := withTenantLines(t)
	rewrite("acme,held\nacme,b\n")
	lb := start(t, text, testOptions{})
	change := func(c core.Change) error {
		_, err := lb.Change(t.Context(), c, nil)
		return err
	}
	entry := regexp.MustCompile(`, "b=([^"]*)"`).FindStringSubmatch(text)
	lb.write(strings.Replace(text, entry[0], "", 1))
	lb.mustReload()
	add := core.AddNode{Pool: "tenants", Node: core.Node{ID: "b", Addr: porttest.Free(t), Weight: core.WeightOne}}
	if err := change(add); err == nil || !strings.Contains(err.Error(), "has had its tenants at") {
		t.Errorf("adding the name b with another address: %v, want a refusal", err)
	}
	if _, err := lb.Preview(t.Context(), add); err == nil {
		t.Error("the preview of that change has succeeded")
	}
	add.Node.Addr = entry[1]
	if err := change(add); err != nil {
		t.Fatalf("adding the name b with its old address: %v", err)
	}
	if err := change(core.RemoveNode{Pool: "tenants", Node: "b"}); err == nil || !strings.Contains(err.Error(), "no other node") {
		t.Errorf("removing a node with a tenant: %v, want a refusal", err)
	}
}

func TestStoredPinCannotUndoAMove(t *testing.T) {
	t.Parallel()
	text, rewrite := withTenantLines(t)
	unlisted := regexp.MustCompile(`, tenants: "[^"]*"`).ReplaceAllString(text, "")
	lb := start(t, strings.Replace(unlisted, "keeps: data, shards: a", "keeps: cache", 1), testOptions{})
	if _, err := lb.Change(t.Context(), core.SetPin{Pool: "tenants", Pin: core.PinIntent{Key: "acme", Nodes: []core.NodeID{"a"}}}, nil); err != nil {
		t.Fatal(err)
	}
	rewrite("acme,held\nacme,b\n")
	lb.write(text)
	if r := lb.Remap(t.Context(), false); !r.OK {
		t.Fatalf("the switch to keeps: data has failed: %+v", r.Errors)
	}
	pinned := strings.Replace(unlisted, "shards: a", "shards: a, pins: { acme: { nodes: [ b ] } }", 1)
	lb.write(pinned)
	if r := lb.Remap(t.Context(), false); r.OK {
		t.Fatal("--remap has dropped the line of a tenant whose stored pin names its old node")
	}
	lb.end()
	lb = start(t, pinned, testOptions{})
	if r := lb.Remap(t.Context(), false); r.OK {
		t.Fatal("--remap has dropped that line after a restart")
	}
	lb.write(text)
	lb.mustReload()
	lb.write(pinned)
	if _, err := lb.Change(t.Context(), core.RemovePin{Pool: "tenants", Key: "acme"}, nil); err != nil {
		t.Fatal(err)
	}
	lb.Remap(t.Context(), true) // names the tenant
	if r := lb.Remap(t.Context(), false); !r.OK {
		t.Fatalf("--remap has failed without the stored pin: %+v", r.Errors)
	}
	lb.wantResponse("/t/acme", "b /t/acme")
}
