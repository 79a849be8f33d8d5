package announced

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/config"
	"roost/internal/core"
)

func TestUpdateTakesEffectOnlyWhenCommitted(t *testing.T) {
	cfg, diags := config.Parse("roost.yaml", []byte(`pools: { api: { nodes: [ "127.0.0.1:9001" ] } }`))
	if diags.Failed() {
		t.Fatalf("config.Parse failed: %v", diags)
	}
	s := New(slog.New(slog.DiscardHandler))
	update := s.Extend(cfg)
	if !update.Changed || len(update.Config.Pools) != 1 {
		t.Fatalf("Extend = %+v, want a change with one pool", update)
	}
	if _, ok := s.Refresh(); ok || s.Config() == update.Config {
		t.Error("the update took effect before Commit")
	}

	s.Commit(update)
	if s.Config() != update.Config {
		t.Error("Config does not return the committed configuration")
	}
	if again, ok := s.Refresh(); !ok || again.Changed || again.Config != update.Config {
		t.Errorf("Refresh without new announcements = %+v, %v; want no change", again, ok)
	}
	if !s.Extend(cfg).Changed {
		t.Error("Extend with the same configuration has Changed = false, want true so that a reload reaches control")
	}
}

// serving returns Services whose balancer allows all names, and a function that describes them after the latest announcements.
func serving(t *testing.T) (*Services, func() string) {
	t.Setenv("ROOST_GOSSIP_KEY", "0123456789abcdefghijklmnopqrstuvwxyzABCDEFE=")
	cfg, diags := config.Parse("roost.yaml", []byte(`{ gossip: { member: lb }, announced: [ { domains: "*" } ] }`))
	if diags.Failed() {
		t.Fatalf("config.Parse failed: %v", diags)
	}
	s := New(slog.New(slog.DiscardHandler))
	s.Commit(s.Extend(cfg))
	return s, func() string {
		update, _ := s.Refresh()
		s.Commit(update)
		var status core.Status
		s.Describe(&status)
		var all []string
		for _, a := range status.Announced {
			all = append(all, fmt.Sprint(a.ID, " ", a.State))
		}
		return strings.Join(all, ", ")
	}
}

func announcer(member core.MemberID, service core.ServiceID, reachable bool) core.Announcer {
	return core.Announcer{Member: core.Member{ID: member, Addr: "10.0.0.1:7946"}, Reachable: reachable,
		Services: []core.Announcement{{Service: service, Domains: []string{string(service) + ".test"}, Protocol: "http", Addr: "10.0.0.1:3000", Weight: core.WeightOne}}}
}

func TestUnreachableAgentLosesItsAddressToAnotherService(t *testing.T) {
	s, describe := serving(t)
	s.Take([]core.Announcer{announcer("old", "shop", false)})
	if got := describe(); got != "shop served" {
		t.Errorf("services while the agent is unreachable = %q, want shop served", got)
	}
	s.Take([]core.Announcer{announcer("old", "shop", false), announcer("new", "blog", true)})
	if got := describe(); got != "blog served, shop down" {
		t.Errorf("services after another agent took the address = %q, want blog served and shop down", got)
	}
	successor := announcer("new", "blog", false)
	successor.Services[0].Since++
	s.Take([]core.Announcer{announcer("old", "shop", false), successor})
	if got := describe(); got != "blog served, shop down" {
		t.Errorf("services with both agents unreachable = %q, want blog served and shop down", got)
	}
	s.Take([]core.Announcer{announcer("old", "shop", true), announcer("new", "blog", true)})
	if got := describe(); got != "blog served, shop served" {
		t.Errorf("services with two reachable agents for one address = %q, want both served", got)
	}
}

func TestServiceOutlivesItsLastAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, describe := serving(t)
		ending := announcer("app1", "shop", true)
		rejected := ending.Services[0]
		rejected.Service = "odd"
		rejected.Protocol = "gopher"
		ending.Services = append(ending.Services, rejected)
		ending.Services[0].Draining = 1
		ending.Services[1].Draining = 1
		s.Take([]core.Announcer{ending})
		s.Take(nil)
		began := time.Now()
		for _, step := range []struct {
			want  string
			until time.Duration
		}{{"shop served", keepNodes}, {"shop down", keepNames}} {
			got := describe()
			if until := (<-s.Expired()).Sub(began); got != step.want || until != step.until {
				t.Errorf("after the last agent left: %q until %v, want %q until %v", got, until, step.want, step.until)
			}
		}
		if got := describe(); got != "" || s.Expired() != nil {
			t.Errorf("services after keepNames = %q, expiry pending %v; want none and false", got, s.Expired() != nil)
		}
	})
}

func TestStatusHasHealthChecksAndMissingCertificates(t *testing.T) {
	s, describe := serving(t)
	s.Take([]core.Announcer{announcer("app1", "shop", false)})
	describe()
	for name, warnings := range map[string]int{"*.test": 0, "SHOP.test": 0, "blog.test": 1} {
		status := core.Status{
			Pools:     []core.PoolStatus{{ID: "shop", Nodes: []core.NodeStatus{{Address: "10.0.0.1:3000", Health: core.Unhealthy.String()}}}},
			Listeners: []core.ListenerStatus{{Name: s.Config().Listeners[0].Name, Certificates: []core.CertStatus{{Names: []string{name}}}}},
		}
		s.Describe(&status)
		if a := status.Announced[0]; a.State != "down" || a.Nodes[0].State != "down" || len(a.Warnings) != warnings {
			t.Errorf("status with a certificate for %s = %+v, want service and node down, and %d warnings", name, a, warnings)
		}
	}
}
