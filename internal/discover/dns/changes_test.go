package dns

import (
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"roost/internal/core"
	"roost/internal/discover/discovertest"
	"roost/internal/discover/nodelist"
)

// failNames makes the server answer with an error code for the names with a suffix.
func (s *server) failNames(suffix string, code int) {
	s.set(func() {
		s.fault = func(w dns.ResponseWriter, r *dns.Msg) bool {
			fails := strings.HasSuffix(r.Question[0].Name, suffix)
			if fails {
				w.WriteMsg(new(dns.Msg).SetRcode(r, code))
			}
			return fails
		}
	})
}

func TestUnhealthyNodeCausesALookUpBeforeTheTTLEnds(t *testing.T) {
	t.Parallel()
	s := serve(t, map[string][]string{"A api.internal.": {"api.internal. 600 A 10.0.0.1"}})
	source := s.source(core.NodeSource{Scheme: "dns", Name: "api.internal", Port: "80"})
	if a, err := source.lookUpAddresses(t.Context()); a.Expires != 30*time.Second {
		t.Errorf("answer with a TTL of 600 s expires after %v, error %v; want 30s", a.Expires, err)
	}
	f := discovertest.Follow(t, source)
	f.Await("initial lookup", "10.0.0.1:80")
	s.set(func() { s.records["A api.internal."] = []string{"api.internal. 600 A 10.0.0.2"} })
	source.SetUnhealthy(map[string]bool{"10.0.0.1:80": true})
	f.Await("after the node became unhealthy", "10.0.0.2:80")
}

func TestStandbyTargetsAreUsedWhileAllBetterOnesAreUnhealthy(t *testing.T) {
	t.Parallel()
	records := map[string][]string{}
	for i, name := range []string{"a", "b", "c", "d"} {
		records["SRV api."] = append(records["SRV api."], fmt.Sprintf("api. 5 SRV %d 1 80 %s.", max(i, 1), name))
		records["A "+name+"."] = []string{fmt.Sprintf("%s. 5 A 10.0.0.%d", name, i)}
	}
	source := serve(t, records).source(core.NodeSource{Scheme: "srv", Name: "api"})
	unhealthy := map[string]bool{}
	for i, want := range []int{2, 2, 3, 4, 4} {
		a, err := source.lookUpServices(t.Context())
		if len(a.Entries) != want {
			t.Errorf("lookUpServices with %d unhealthy nodes = %s, %v; want %d nodes", i, entries(a), err, want)
		}
		unhealthy[fmt.Sprintf("10.0.0.%d:80", i)] = true
		source.SetUnhealthy(unhealthy)
	}
}

func TestRefusedTargetDoesNotLoseTheOthers(t *testing.T) {
	t.Parallel()
	s := serve(t, map[string][]string{"SRV api.": {"api. 5 SRV 1 1 80 a.elsewhere.", "api. 5 SRV 1 1 80 b.internal."}, "A b.internal.": {"b.internal. 5 A 10.0.0.2"}})
	s.failNames(".elsewhere.", dns.RcodeRefused)
	a, err := s.source(core.NodeSource{Scheme: "srv", Name: "api"}).lookUpServices(t.Context())
	if got := entries(a); !strings.HasPrefix(got, "b.internal=10.0.0.2:80*1000 a.elsewhere ") || !strings.Contains(got, "REFUSED") {
		t.Errorf("lookUpServices = %q, %v; want the node b.internal, and a note that a.elsewhere was REFUSED", got, err)
	}
}

func TestSearchContinuesAfterAFailingDomain(t *testing.T) {
	t.Parallel()
	s := serve(t, map[string][]string{"A api.good.": {"api.good. 60 A 10.0.0.1"}})
	s.failNames(".broken.", dns.RcodeServerFailure)
	host, port, _ := net.SplitHostPort(s.address)
	source := New(core.NodeSource{Scheme: "dns", Name: "api", Port: "80"})
	source.resolvers = func() (*dns.ClientConfig, error) {
		return &dns.ClientConfig{Servers: []string{host}, Port: port, Search: []string{".", "broken", "good"}, Ndots: 1, Timeout: 5, Attempts: 2}, nil
	}
	if a, err := source.lookUpAddresses(t.Context()); entries(a) != "10.0.0.1:80*1000" {
		t.Errorf("lookUpAddresses = %q, %v; want 10.0.0.1:80 from the last search domain", entries(a), err)
	}
}

func TestLongTargetsKeepDistinctNames(t *testing.T) {
	long := strings.Repeat("long.", 13)
	a, b := nodelist.Name(long+"a."), nodelist.Name(long+"b.")
	if len(a) != 63 || a == b || a != nodelist.Name(strings.ToUpper(long)+"A") {
		t.Errorf("Name of two long targets = %q and %q, want distinct names of 63 bytes that ignore case and a final dot", a, b)
	}
}

func TestChangingSubsetsAddUpToTheWholeSet(t *testing.T) {
	answer := func(numbers []int) (all []nodelist.Entry) {
		for _, n := range numbers {
			all = append(all, nodelist.Entry{Address: fmt.Sprintf("10.0.0.%d:80", n)})
		}
		return all
	}
	var subsets, rollout sample
	random := rand.New(rand.NewPCG(1, 1))
	now := time.Unix(1, 0)
	for i := range 200 {
		now = now.Add(maxRefresh)
		if got := subsets.complete(answer(random.Perm(12)[:sampleSize]), now); i >= 10 && len(got) != 12 {
			t.Fatalf("complete after random subset %d returned %d nodes, want all 12", i, len(got))
		}
		if got := rollout.complete(answer([]int{i, i + 1, i + 2, i + 3, i + 4, i + 5, i + 6, i + 7}), now); len(got) != sampleSize {
			t.Fatalf("complete after step %d of a rollout returned %d nodes, want the current %d", i, len(got), sampleSize)
		}
	}
}
