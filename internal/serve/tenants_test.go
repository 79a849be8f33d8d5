package serve

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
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
