package core_test

import (
	"fmt"
	"maps"
	"math"
	"net/netip"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

type ports = map[string]uint16

func TestAddressesOfNamedPorts(t *testing.T) {
	for _, c := range []struct {
		node      core.Node
		pool      ports
		mqtt, web string
	}{
		{core.Node{Addr: "a:1"}, nil, "", ""},
		{core.Node{Addr: "a:1", Public: "a.test"}, nil, "", ""},
		{core.Node{Addr: "a:1"}, ports{"web": 80}, "", "a:80"},
		{core.Node{Addr: "[::1]:1", Ports: ports{"mqtt": 2}}, ports{"mqtt": 3, "web": 80}, "[::1]:2", "[::1]:80"},
		{core.Node{Addr: "unix:/a:1"}, ports{"web": 80}, "", ""},
		{core.Node{}, ports{"web": 80}, "", ""},
	} {
		v := core.NodeView{Addr: c.node.Addr, Ports: core.PortsOf(&c.node, c.pool)}
		if v.AddrOf("") != c.node.Addr || v.AddrOf("mqtt") != c.mqtt || v.AddrOf("web") != c.web ||
			(v.Ports == nil) != (c.pool == nil && c.node.Public == "") || (v.Ports != nil && v.Ports.Public != c.node.Public) {
			t.Errorf("PortsOf(%+v, %v) = %+v, want mqtt at %q, web at %q and the node's public host; nil only without ports and public host", c.node, c.pool, v.Ports, c.mqtt, c.web)
		}
	}
}

func TestTheMainPortIsTheProbedOneOrTheFirst(t *testing.T) {
	p := ports{"web": 1, "mqtt": 2}
	if probed, first, none := core.MainPort(p, "web"), core.MainPort(p, ""), core.MainPort(nil, "web"); probed != 1 || first != 2 || none != 0 {
		t.Errorf("MainPort = %d with a probed port, %d without, and %d without ports; want 1, 2 and 0", probed, first, none)
	}
}

func TestPortsAreReadFromFlags(t *testing.T) {
	many := "a=1"
	for i := range core.MaxPorts {
		many += fmt.Sprintf(",p%d=1", i)
	}
	for text, want := range map[string]string{
		"mqtt=1883, web=65535": "map[mqtt:1883 web:65535] <nil>", many[len("a=1,"):]: "<nil>", many: "at most 16",
		"": "as in", "1883": "as in", "a=65536": "as in", "a=0": "is 0", "=1": "needs a name", "a b=1": "needs a name", "a=1,a=1": "twice",
	} {
		if got := fmt.Sprint(core.ParsePorts(text)); !strings.Contains(got, want) {
			t.Errorf("ParsePorts(%q) = %s, want it to contain %q", text, got, want)
		}
	}
}

func TestIsPublicHostAcceptsOnlyBareHosts(t *testing.T) {
	for host, want := range map[string]bool{"b1.example.com": true, "192.0.2.1": true, "2001:db8::1": true, "[2001:db8::1]": false,
		"": false, "a:1": false, "a\r\nb": false, "a b": false, "::1%\n": false, "[192.0.2.1]": false, "[::1": false, "0.0.0.0": false} {
		if core.IsPublicHost(host) != want {
			t.Errorf("IsPublicHost(%q) = %t, want %t", host, !want, want)
		}
	}
}

func FuzzParsePorts(f *testing.F) {
	f.Add("mqtt=1883, web=080")
	f.Fuzz(func(t *testing.T, text string) {
		read, err := core.ParsePorts(text)
		if err != nil {
			return
		}
		var parts []string
		for name, port := range read {
			parts = append(parts, fmt.Sprintf("%s=%d", name, port))
		}
		if again, err := core.ParsePorts(strings.Join(parts, ",")); err != nil || !maps.Equal(read, again) {
			t.Errorf("ports after a round trip = %v, %v; want %v", again, err, read)
		}
	})
}

func TestOnlyLinkLocalAndMetadataAddressesAreForbidden(t *testing.T) {
	for addr, want := range map[string]bool{
		"169.254.169.254":        true,
		"169.254.0.0":            true,
		"169.254.255.255":        true,
		"169.253.255.255":        false,
		"169.255.0.0":            false,
		"::ffff:169.254.169.254": true,
		"fe80::1":                true,
		"fe80::1%eth0":           true,
		"febf:ffff::1":           true,
		"fec0::1":                false,
		"fd00:ec2::254":          true,
		"fd00:ec2::254%eth0":     true,
		"fd00:ec2::253":          false,
		"127.0.0.1":              false,
		"::1":                    false,
		"10.0.0.1":               false,
		"192.168.1.1":            false,
		"203.0.113.9":            false,
	} {
		if got := core.Forbidden(netip.MustParseAddr(addr)); got != want {
			t.Errorf("Forbidden(%s) = %v, want %v", addr, got, want)
		}
	}
	if core.Forbidden(netip.Addr{}) {
		t.Error("Forbidden = true for the zero address, which a unix socket has; want false")
	}
}

func TestEveryHealthHasAStableName(t *testing.T) {
	for health, want := range map[core.Health]string{core.Checking: "checking", core.Healthy: "healthy", core.Degraded: "degraded", core.Unhealthy: "unhealthy"} {
		if got := health.String(); got != want {
			t.Errorf("String = %q, want %q", got, want)
		}
	}
}

func TestStrongestHoldDecidesTheAdminState(t *testing.T) {
	hold := func(kinds ...core.HoldKind) (holds []core.Hold) {
		for _, k := range kinds {
			holds = append(holds, core.Hold{Kind: k})
		}
		return holds
	}
	for _, c := range []struct {
		holds []core.Hold
		want  core.AdminState
	}{
		{nil, core.AdminUp},
		{hold(core.Draining), core.AdminDraining},
		{hold(core.Down), core.AdminDown},
		{hold(core.Draining, core.Down), core.AdminDown},
		{hold(core.Down, core.Draining), core.AdminDown},
	} {
		if got := core.AdminStateOf(c.holds); got != c.want {
			t.Errorf("AdminStateOf(%v) = %v, want %v", c.holds, got, c.want)
		}
	}
}

func TestDeadlineIsRelativeToHoldAndDoesNotOverflow(t *testing.T) {
	at := func(wall uint64, deadline time.Duration) int64 {
		at, ok := core.Hold{Since: core.Stamp{Wall: wall}, Deadline: deadline}.CutAt()
		if ok != (deadline > 0) {
			t.Errorf("CutAt with a deadline of %v: ok = %t, want %t", deadline, ok, deadline > 0)
		}
		return at
	}
	for _, c := range []struct {
		wall     uint64
		deadline time.Duration
		want     int64
	}{{5, 0, 0}, {5, -1, 0}, {5, 7, 12}, {math.MaxUint64, 7, math.MaxInt64}, {1, math.MaxInt64, math.MaxInt64}} {
		if got := at(c.wall, c.deadline); got != c.want {
			t.Errorf("CutAt with a deadline of %v after %d = %d, want %d", c.deadline, c.wall, got, c.want)
		}
	}
}
