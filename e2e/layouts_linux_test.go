package e2e

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"

	"roost/internal/config/layout/layouttest"
	"roost/internal/testkit/porttest"
)

// layoutSite is a balancer whose file gets random edits.
type layoutSite struct {
	*balancer
	dir       files
	listen    string
	addresses []string
	homes     map[layouttest.Request]string // the address that has served each request first
}

func newLayoutSite(t *testing.T) *layoutSite {
	s := &layoutSite{balancer: &balancer{state: shortDir(t)}, dir: files(t.TempDir()), listen: porttest.Free(t), homes: map[layouttest.Request]string{}}
	for i := range layouttest.Machines {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Machine", fmt.Sprint(i)) }))
		t.Cleanup(server.Close)
		s.addresses = append(s.addresses, server.Listener.Addr().String())
	}
	return s
}

func (s *layoutSite) write(t *testing.T, f *layouttest.File) string {
	return s.dir.write(t, "roost.yaml", fmt.Appendf(nil, "listeners: { web: { address: %q } }\nadmin: { listen: off }\nwatch: false\nloops: 1\n%s", s.listen, f.Text(s.addresses)))
}

// restart stops the balancer, if it runs, and starts it with the file.
func (s *layoutSite) restart(t *testing.T, file string) {
	if s.child != nil {
		s.must(t, "stop")
	}
	s.balancer = launchIn(t, 1, s.state, "", "-c", file, "--drain-delay", "0s")
}

// visit sends all requests of tenants, and returns how many were served. It fails if one reaches a second machine.
func (s *layoutSite) visit(t *testing.T, when string) (served int) {
	t.Helper()
	client := newClient(t, false)
	for _, q := range layouttest.Requests() {
		req, _ := http.NewRequestWithContext(t.Context(), q.Method, s.url(q.Path), nil)
		req.Host = q.Host
		req.Header.Set("X-Org", q.Org)
		resp, err := client.Do(req)
		if err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		resp.Body.Close()
		machine := resp.Header.Get("Machine")
		if machine == "" {
			continue
		}
		served++
		if s.homes[q] == "" {
			s.homes[q] = machine
		}
		if machine != s.homes[q] {
			t.Fatalf("%s: %v reaches machine %s, want %s", when, q, machine, s.homes[q])
		}
	}
	return served
}

func TestNoEditGivesATenantASecondNodeWithoutRemap(t *testing.T) {
	t.Parallel()
	seeds := uint64(2)
	if long() {
		seeds = 20
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			playEdits(t, rand.New(rand.NewPCG(seed, 1)))
		})
	}
}

// playEdits applies each edit by a reload, an upgrade and a restart, in a random order. All three must accept it or none.
func playEdits(t *testing.T, rnd *rand.Rand) {
	s := newLayoutSite(t)
	accepted := layouttest.New()
	s.restart(t, s.write(t, accepted))
	defer func() { s.roost(t, "stop") }() // it may be a process that an upgrade has started
	served := s.visit(t, "at first")
	if want := len(layouttest.Requests()); served != want {
		t.Fatalf("at first, %d requests are served, want %d", served, want)
	}
	for edits := 0; edits < 12; {
		edited := accepted.Edited(rnd)
		file := s.write(t, edited)
		if exec.Command(roostBinary(t), "check", file).Run() != nil {
			continue
		}
		edits++
		ways := map[string]func() bool{
			"reload":  func() bool { _, _, code := s.roost(t, "reload"); return code == 0 },
			"upgrade": func() bool { _, _, code := s.roost(t, "upgrade"); return code == 0 },
			"restart": func() bool {
				s.restart(t, file)
				stdout, _, _ := s.roost(t, "status")
				return !strings.Contains(stdout, "layout_changed")
			},
		}
		names := []string{"reload", "upgrade", "restart"}
		rnd.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		accepts := map[bool]string{}
		for _, name := range names {
			accepts[ways[name]()] = name
			s.visit(t, fmt.Sprintf("after a %s with\n%s", name, edited.Text(s.addresses)))
		}
		switch {
		case len(accepts) > 1:
			t.Fatalf("a %s accepts this file, but a %s does not:\n%s", accepts[true], accepts[false], edited.Text(s.addresses))
		case accepts[true] != "":
			accepted = edited
			served = s.visit(t, "after an accepted edit")
		default:
			s.write(t, accepted)
			s.must(t, "reload")
			if got := s.visit(t, "with the corrected file"); got != served {
				t.Fatalf("with the corrected file, %d requests are served, want %d", got, served)
			}
		}
	}
}
