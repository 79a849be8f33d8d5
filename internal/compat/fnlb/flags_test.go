package fnlb

import (
	"errors"
	"flag"
	"io"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/traffic/route"
)

// none is an empty environment.
func none(string) string { return "" }

func TestFlagsTakeOneDashOrTwoAndHaveFnlbsDefaults(t *testing.T) {
	f, err := Parse([]string{"--nodes", "a:1, b:2,", "-listen=:8081", "-hc-timeout", "2"}, none, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if !f.Shared() || f.DB != "sqlite3://:memory:" || f.HC.Path != "/version" || f.HC.Interval != 3*time.Second || f.HC.Timeout != 2*time.Second ||
		f.HC.Unhealthy != 2 || f.HC.Healthy != 1 || f.HC.MinVersion != "0.0.235" || f.Shutdown != maxSeconds*time.Second {
		t.Errorf("Parse() = %+v, want a health check timeout of 2s and fnlb's defaults for the other settings", f)
	}
	if want := []string{"a:1", "b:2"}; !reflect.DeepEqual(f.Nodes, want) {
		t.Errorf("Nodes = %q, want %q", f.Nodes, want)
	}
	if f, err = Parse([]string{"-mgmt-listen", "127.0.0.1:8082", "-shutdown-timeout", "0x7"}, none, io.Discard); err != nil || f.Shared() || f.Shutdown != 7*time.Second {
		t.Errorf("Parse(-mgmt-listen, -shutdown-timeout 0x7) = %+v, %v; want a separate management listener and a timeout of 7s", f, err)
	}
}

func TestHelpNamesEveryFlag(t *testing.T) {
	var out strings.Builder
	if _, err := Parse([]string{"-h"}, none, &out); !errors.Is(err, flag.ErrHelp) {
		t.Fatalf("Parse(-h) = %v, want flag.ErrHelp", err)
	}
	for _, name := range strings.Fields("nodes listen mgmt-listen db shutdown-timeout hc-interval hc-path hc-unhealthy hc-healthy hc-timeout min-api-version zipkin namespace label-selector target-port") {
		if !strings.Contains(out.String(), "-"+name) {
			t.Errorf("the help text does not mention -%s", name)
		}
	}
}

func TestInvalidValueErrorNamesItsFlag(t *testing.T) {
	for _, args := range []string{"-hc-interval 0", "-hc-timeout 0", "-hc-unhealthy 0", "-hc-healthy 101", "-hc-path version", "-shutdown-timeout -1",
		"-db k8s", "-hc-interval x", "-admin 127.0.0.1:7070", "-nope", "nodes"} {
		_, err := Parse(strings.Fields(args), none, io.Discard)
		if name, _, _ := strings.Cut(args, " "); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("Parse(%q) = %v, want an error that names %s", args, err, name)
		}
	}
}

func TestFlagsWithoutEffectAndRepeatedOnesAreNamed(t *testing.T) {
	f, err := Parse(strings.Fields("-zipkin http://z --target-port=80 -nodes a:1 -nodes b:2 -hc-interval 2 -hc-interval 3s"), none, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if want := []string{"-target-port", "-zipkin"}; !reflect.DeepEqual(f.Ignored, want) {
		t.Errorf("Ignored = %q, want %q", f.Ignored, want)
	}
	if want := []string{"-hc-interval"}; !reflect.DeepEqual(f.Repeated, want) || f.HC.Interval != 3*time.Second {
		t.Errorf("Repeated = %q and HC.Interval = %v, want %q and the last value, 3s", f.Repeated, f.HC.Interval, want)
	}
	if want := []string{"a:1", "b:2"}; !reflect.DeepEqual(f.Nodes, want) {
		t.Errorf("Nodes = %q, want %q", f.Nodes, want)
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
		t.Errorf("Parse() = %+v, want Listen :9001 from the flag and the other settings from the variables %q", f, vars)
	}
	if f, err = Parse([]string{"-nodes", "c:3"}, env, io.Discard); err != nil || !reflect.DeepEqual(f.Nodes, []string{"c:3"}) {
		t.Errorf("Parse(-nodes c:3) with FNLB_NODES set: nodes %q, error %v; want only c:3", f.Nodes, err)
	}
	vars["FNLB_HC_TIMEOUT"] = "soon"
	if _, err = Parse(nil, env, io.Discard); err == nil || !strings.Contains(err.Error(), `FNLB_HC_TIMEOUT is "soon"`) {
		t.Errorf("Parse with FNLB_HC_TIMEOUT=soon = %v, want an error that names the variable and its value", err)
	}
}

// The management API is served at -listen, and also at :8081, where existing scripts expect it.
func TestManagementAPIListensOnDocumentedAddresses(t *testing.T) {
	for _, c := range []struct {
		args   string
		shared bool
		beside string
	}{
		{"", true, ""},
		{"-listen 10.0.0.1:9000", true, "10.0.0.1:8081"},
		{"-listen [::1]:9000", true, "[::1]:8081"},
		{"-listen 9000", true, ":8081"},
		{"-listen 0.0.0.0:8081", true, ""},
		{"-listen 8081", true, ""},
		{"-listen :9000 -mgmt-listen :9000", true, ""},
		{"-listen :9000 -mgmt-listen :8081", false, ""},
	} {
		f, err := Parse(strings.Fields(c.args), none, io.Discard)
		if err != nil || f.Shared() != c.shared || f.Beside() != c.beside {
			t.Errorf("Parse(%q): Shared() = %v, Beside() = %q, error %v; want %v, %q and no error", c.args, f.Shared(), f.Beside(), err, c.shared, c.beside)
		}
	}
}

// fnlb's documentation adds nodes with a PUT to /1/lb/nodes on the traffic address.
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
			t.Fatalf("the generated configuration is invalid: %v", diags)
		}
		pools := map[string]string{} // by address and path
		for _, l := range cfg.Listeners {
			for _, path := range []string{"/1/lb/nodes", "/r/app/fn"} {
				if r := route.Match(&core.ListenerView{Routes: l.Routes}, &core.Request{Method: "PUT", Target: path, Client: netip.MustParseAddr("127.0.0.1")}); r != nil {
					pools[l.Address+path] = string(r.PoolID)
				}
			}
		}
		want := map[string]string{"127.0.0.1:9000/1/lb/nodes": ownPool, "127.0.0.1:9000/r/app/fn": Pool}
		if beside != "" {
			want["127.0.0.1:8081/1/lb/nodes"], want["127.0.0.1:8081/r/app/fn"] = ownPool, ownPool // ownPool responds with 404 for a function's path
		}
		for _, path := range []string{"/1/lb/nodes", "/r/app/fn"} {
			delete(pools, "unix:/tmp/fnlb/inner.sock"+path)
		}
		if !reflect.DeepEqual(pools, want) {
			t.Errorf("with the extra listener %q: pools by address and path = %v, want %v", beside, pools, want)
		}
	}
}

func TestPublicClientsMayUseTheAPIOnlyAtAnAddressThatWasNamedForIt(t *testing.T) {
	for args, wantPublic := range map[string]bool{"": false, "-listen :9000": false, "-mgmt-listen :8081": true, "-mgmt-listen :8082": true} {
		f, err := Parse(strings.Fields(args+" -rewrite-endpoints=false"), none, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := f.Config(SocketsIn("/tmp/fnlb", 7), f.Beside(), "info")
		cfg, diags := config.Parse("fnlb", text)
		if cfg == nil || len(diags) > 1 { // the pool has no nodes yet
			t.Fatalf("flags %q: diagnostics %v, want a valid configuration", args, diags)
		}
		for client, want := range map[string]bool{"::1": true, "172.17.0.2": true, "192.0.2.7": wantPublic} {
			reachesAPI := func(l core.Listener) bool {
				rt := route.Match(&core.ListenerView{Routes: l.Routes}, &core.Request{Method: "PUT", Target: "/1/lb/nodes", Client: netip.MustParseAddr(client)})
				return rt.PoolID == ownPool
			}
			if got := slices.ContainsFunc(cfg.Listeners, reachesAPI); got != want {
				t.Errorf("flags %q: client %s reaches the API: %t, want %t", args, client, got, want)
			}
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
		var problems strings.Builder
		diags.Text(&problems)
		if diags.Failed() {
			t.Fatalf("flags %q generate an invalid configuration: %s\n%s", args, problems.String(), text)
		}
		at := -1
		for i, p := range cfg.Pools {
			if p.ID == Pool {
				at = i
			}
		}
		if at < 0 || cfg.Store != "memory" || cfg.Admin.Address != "" || cfg.Admin.Socket != "" {
			t.Fatalf("flags %q: configuration = %+v, want the pool %s, a memory store and no admin listeners", args, cfg, Pool)
		}
		h := cfg.Pools[at].Health
		if h.Path != f.HC.Path || h.Interval != f.HC.Interval || h.Timeout != f.HC.Timeout || h.Rise != 1 || h.Fall != 2 || h.MinVersion != "0.0.235" {
			t.Errorf("flags %q: health check = %+v, want it to match %+v", args, h, f.HC)
		}
	}
}

func TestExtraPortIsLeftToALocalNode(t *testing.T) {
	for address, want := range map[string]bool{"127.0.0.1:8081": true, "localhost:8081": true, "[::1]:8081": true, "127.0.0.1:18081": false, "192.0.2.7:8081": false} {
		if got := needsExtraPort(t.Context(), []core.Node{{Addr: address}}); got != want {
			t.Errorf("needsExtraPort(%s) = %v, want %v", address, got, want)
		}
	}
}
