package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRepeatedNodeListsAreMergedAndOtherRepeatedFlagsWarn(t *testing.T) {
	t.Parallel()
	got := call(t.Context(), "explain", "--nodes", "a:1, b:2,", "--nodes", "c:3", "--homes", "1", "--homes", "3", "--key", "path", "--key", "path", "/x")
	if got.code != exitOK || got.err != "roost: warning: --homes is given more than once; the last one counts\n" {
		t.Errorf("roost explain with repeated flags: want exit 0 and one warning for --homes, got %s", got)
	}
	for _, node := range []string{"a:1", "b:2", "c:3"} {
		if !strings.Contains(got.out, node) {
			t.Errorf("the explanation lacks node %s:\n%s", node, got.out)
		}
	}
}

func TestFlagValuesAreParsedLikeSettings(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ args, want string }{
		{"serve|--drain|25", "write for example 25s"},
		{"serve|--drain|0 s", "--drain: 0s is not a positive duration"},
		{"serve|--nodes|a:1|--homes|9.0", `"9" is out of range`},
		{"serve|--nodes|a:1|--tcp=perhaps", "write true or false"},
		{"serve|--nodes|a:1|--tcp=Yes|--key|path", "listener web has protocol: tcp"},
		{"serve|--nodes|a:1|b:2", `"b:2" is neither a flag nor a file; separate list items with commas, without spaces`},
		{"serve|\u2013nodes|a:1", "typographic dash; type --nodes"},
		{"serve|--nodes|a:1|--key|\u201cpath\u201d", "typographic quote"},
		{"agent|--nodes|,|--join|", "the agent needs --join, and at least one of"},
		{"agent|--domains|a.org|--join|lb", "--domains and --port describe a service together"},
	} {
		if got := call(t.Context(), strings.Split(c.args, "|")...); got.code == exitOK || !strings.Contains(got.err, c.want) {
			t.Errorf("roost %s: want a failure with %q, got %s", c.args, c.want, got)
		}
	}
}

func TestCheckPrintsEffectiveConfig(t *testing.T) {
	t.Parallel()
	name := filepath.Join(t.TempDir(), "roost.yaml")
	if err := os.WriteFile(name, []byte("pools: { fn: { nodes: 'http://A:80/, b:80' } }\nstate: No\nadmin: false\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	got := call(t.Context(), "check", "--effective", name)
	if got.code != exitOK || got.err != "" {
		t.Fatalf("roost check --effective: want exit 0 and empty stderr, got %s", got)
	}
	for _, want := range []string{"    - a:80\n    - b:80\n", "\nstate: off\n", "\nadmin: off\n", "\nstore: memory\n"} {
		if !strings.Contains(got.out, want) {
			t.Errorf("the effective configuration lacks %q:\n%s", want, got.out)
		}
	}
	if got := call(t.Context(), "check", "--effective", "-o", "json", name); got.code != exitUsage {
		t.Errorf("roost check --effective -o json: want a usage error, got %s", got)
	}
}
