package fnlb

import (
	"errors"
	"flag"
	"io"
	"reflect"
	"strings"
	"testing"
	"time"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/traffic/route"
)

// none are no variables.
func none(string) string { return "" }

func TestFlagsTakeOneDashOrTwoAndHaveFnlbsDefaults(t *testing.T) {
	f, err := Parse([]string{"--nodes", "a:1, b:2,", "-listen=:8081", "-hc-timeout", "2"}, none, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if !f.Shared() || f.DB != "sqlite3://:memory:" || f.HC.Path != "/version" || f.HC.Interval != 3*time.Second || f.HC.Timeout != 2*time.Second ||
		f.HC.Unhealthy != 2 || f.HC.Healthy != 1 || f.HC.MinVersion != "0.0.235" || f.Shutdown < 24*time.Hour {
		t.Errorf("%+v", f)
	}
	if want := []string{"a:1", "b:2"}; !reflect.DeepEqual(f.Nodes, want) {
		t.Errorf("nodes %q", f.Nodes)
	}
	if f, err = Parse([]string{"-mgmt-listen", "127.0.0.1:8082", "-shutdown-timeout", "0x7"}, none, io.Discard); err != nil || f.Shared() || f.Shutdown != 7*time.Second {
		t.Errorf("%+v %v", f, err)
	}
}

func TestHelpNamesEveryFlag(t *testing.T) {
	var out strings.Builder
	if _, err := Parse([]string{"-h"}, none, &out); !errors.Is(err, flag.ErrHelp) {
		t.Fatal(err)
	}
	for _, name := range strings.Fields("nodes listen mgmt-listen db shutdown-timeout hc-interval hc-path hc-unhealthy hc-healthy hc-timeout min-api-version zipkin namespace label-selector target-port") {
		if !strings.Contains(out.String(), "-"+name) {
			t.Errorf("-%s is not in the help", name)
		}
	}
}

func TestInvalidValueErrorNamesItsFlag(t *testing.T) {
	for _, args := range []string{"-hc-interval 0", "-hc-timeout 0", "-hc-unhealthy 0", "-hc-healthy 101", "-hc-path version", "-shutdown-timeout -1",
		"-db k8s", "-hc-interval x", "-admin 127.0.0.1:7070", "-nope", "nodes"} {
		_, err := Parse(strings.Fields(args), none, io.Discard)
		if name, _, _ := strings.Cut(args, " "); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", args, err)
		}
	}
}

func TestFlagsWithoutEffectAndRepeatedOnesAreNamed(t *testing.T) {
	f, err := Parse(strings.Fields("-zipkin http://z --target-port=80 -nodes a:1 -nodes b:2 -hc-interval 2 -hc-interval 3s"), none, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if want := []string{"-target-port", "-zipkin"}; !reflect.DeepEqual(f.Ignored, want) {
		t.Errorf("ignored: %q", f.Ignored)
	}
	if want := []string{"-hc-interval"}; !reflect.DeepEqual(f.Repeated, want) || f.HC.Interval != 3*time.Second {
		t.Errorf("repeated: %q, %v", f.Repeated, f.HC.Interval)
	}
	if want := []string{"a:1", "b:2"}; !reflect.DeepEqual(f.Nodes, want) {
		t.Errorf("nodes: %q", f.Nodes)
	}
}

func TestEveryFlagCanBeAVariableAndTheFlagWins(t *testing.T) {
	vars := map[string]string{"FNLB_LISTEN": ":9000", "FNLB_NODES": "a:1, b:2", "FNLB_DB": "sqlite3:///x", "FNLB_HC_TIMEOUT": "2s", "FNLB_REWRITE_ENDPOINTS": "false",
		"FNLB_ZIPKIN": "http://z", "FNLB_STATE": "No", "FNLB_MGMT_LISTEN": " "}
	env := func(name string) string { return vars[name] }
	f, err := Parse([]string{"-listen", ":9001"}, env, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if f.Listen != ":9001" || !reflect.DeepEqual(f.Nodes, []string{"a:1", "b:2"}) || f.DB != "sqlite3:///x" || f.HC.Timeout != 2*time.Second || f.Rewrite ||
		!reflect.DeepEqual(f.Ignored, []string{"-zipkin"}) || f.State != "off" || f.MgmtListen != "" {
		t.Errorf("%+v", f)
	}
	if f, err = Parse([]string{"-nodes", "c:3"}, env, io.Discard); err != nil || !reflect.DeepEqual(f.Nodes, []string{"c:3"}) {
		t.Errorf("%q, %v", f.Nodes, err)
	}
	vars["FNLB_HC_TIMEOUT"] = "soon"
	if _, err = Parse(nil, env, io.Discard); err == nil || !strings.Contains(err.Error(), `FNLB_HC_TIMEOUT is "soon"`) {
		t.Errorf("%v", err)
	}
}

// TestManagementAPIListensOnDocumentedAddresses: at -listen, and where old scripts know it.
func TestManagementAPIListensOnDocumentedAddresses(t *testing.T) {
	for _, c := range []struct {
		args   string
		shared bool
		beside string
	}{
		{"", true, ""},
		{"-listen 10.0.0.1:9000", true, ":8081"},
		{"-listen 0.0.0.0:8081", true, ""},
		{"-listen 8081", true, ""},
		{"-listen :9000 -mgmt-listen :9000", true, ""},
		{"-listen :9000 -mgmt-listen :8081", false, ""},
	} {
		f, err := Parse(strings.Fields(c.args), none, io.Discard)
		if err != nil || f.Shared() != c.shared || f.Beside() != c.beside {
			t.Errorf("%q: shared %v, beside %q, %v", c.args, f.Shared(), f.Beside(), err)
		}
	}
}

// TestNodesCanBeAddedOnTrafficListener: curl -X PUT ... <fnlb_address>/1/lb/nodes, as fnlb's documentation has it.
func TestNodesCanBeAddedOnTrafficListener(t *testing.T) {
	f, err := Parse([]string{"-listen", "127.0.0.1:9000"}, none, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	for _, beside := range []string{"", f.Beside()} {
		text, err := f.Config(SocketsIn("/tmp/fnlb", 7), beside, "info")
		if err != nil {
			t.Fatal(err)
		}
		cfg, diags := config.Parse("fnlb", text)
		if cfg == nil {
			t.Fatal(diags)
		}
		pools := map[string]string{} // by address and path
		for _, l := range cfg.Listeners {
			for _, path := range []string{"/1/lb/nodes", "/r/app/fn"} {
				if r := route.Match(&core.ListenerView{Routes: l.Routes}, &core.Request{Method: "PUT", Target: path}); r != nil {
					pools[l.Address+path] = string(r.PoolID)
				}
			}
		}
		want := map[string]string{"127.0.0.1:9000/1/lb/nodes": ownPool, "127.0.0.1:9000/r/app/fn": Pool}
		if beside != "" {
			want[":8081/1/lb/nodes"], want[":8081/r/app/fn"] = ownPool, ownPool // which answers 404
		}
		for _, path := range []string{"/1/lb/nodes", "/r/app/fn"} {
			delete(pools, "unix:/tmp/fnlb/inner.sock"+path)
		}
		if !reflect.DeepEqual(pools, want) {
			t.Errorf("beside %q: %v, want %v", beside, pools, want)
		}
	}
}

func TestGeneratedConfigIsValidAndMatchesFlags(t *testing.T) {
	for _, args := range []string{"", "-listen :9000", "-mgmt-listen :8082", "-rewrite-endpoints=false", "-rewrite-endpoints=false -mgmt-listen :8082", "-hc-path /${x} -hc-interval 1"} {
		f, err := Parse(strings.Fields(args), none, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		text, err := f.Config(SocketsIn("/tmp/fnlb", 7), f.Beside(), "info")
		if err != nil {
			t.Fatal(err)
		}
		cfg, diags := config.Parse("fnlb", text)
		var said strings.Builder
		diags.Text(&said)
		if diags.Failed() {
			t.Fatalf("%s: %s\n%s", args, said.String(), text)
		}
		at := -1
		for i, p := range cfg.Pools {
			if p.ID == Pool {
				at = i
			}
		}
		if at < 0 || cfg.Store != "memory" || cfg.Admin.Address != "" || cfg.Admin.Socket != "" {
			t.Fatalf("%s: %+v", args, cfg)
		}
		h := cfg.Pools[at].Health
		if h.Path != f.HC.Path || h.Interval != f.HC.Interval || h.Timeout != f.HC.Timeout || h.Rise != 1 || h.Fall != 2 || h.MinVersion != "0.0.235" {
			t.Errorf("%s: %+v", args, h)
		}
	}
}
