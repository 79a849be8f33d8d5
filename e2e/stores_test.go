package e2e

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// imageRegistry is a real container registry with its own folder.
type imageRegistry struct {
	*child
	name, addr, dir string
}

func (r *imageRegistry) start(t *testing.T) {
	config := files(r.dir).write(t, "config.yml", fmt.Appendf(nil, `
version: 0.1
log: { level: error, accesslog: { disabled: true } }
storage: { filesystem: { rootdirectory: %q } }
http: { addr: %q, secret: the same everywhere }
`, r.dir, r.addr))
	cmd := exec.Command(program(t, "docker-registry"), "serve", config)
	cmd.Env = append(os.Environ(), "GOGC=1000") // it allocates much for each request, and keeps little
	r.child = start(t, cmd)
	r.listens(t, r.addr)
}

func (r *imageRegistry) tenants() (names []string) {
	dirs, _ := filepath.Glob(r.dir + "/docker/registry/v2/repositories/*")
	for _, dir := range dirs {
		names = append(names, filepath.Base(dir))
	}
	return names
}

// tenantSite has balancers with a recipe for tenants, and records the writes that they acknowledge.
type tenantSite struct {
	balancers  []*member
	registries []*imageRegistry
	client     *http.Client
	blobs      map[string]string // contents by path
}

// dataRecipe returns the manual's file for hashed tenants, as a member's config.
func dataRecipe(t *testing.T) string {
	return memberRecipe(blockAfter(t, "reference/data.md", "## Hashed tenants", "yaml"))
}

// blockAfter returns the first block of code in a language that follows some text in a page of the manual.
func blockAfter(t *testing.T, page, text, language string) string {
	t.Helper()
	m := regexp.MustCompile("(?s)" + regexp.QuoteMeta(text) + ".*?```" + language + "\n(.*?)```").FindStringSubmatch(readText(t, "../docs", page))
	if m == nil {
		t.Fatalf("%s has no %s block after %q", page, language, text)
	}
	return m[1]
}

// memberRecipe turns a file with one listener and one pool into a member's config.
func memberRecipe(recipe string) string {
	recipe = regexp.MustCompile(`address: "[^"]*"`).ReplaceAllString(recipe, `address: "%[1]s"`)
	recipe = regexp.MustCompile(`nodes: \[[^]]*]`).ReplaceAllString(recipe, "nodes: [ %[2]s ]")
	return "gossip: %[3]s\nstore: %[4]q\nadmin: { listen: %[5]q }\n%[6]s\n" + recipe
}

// roomsRecipe is like dataRecipe, for a pool of rooms. The first table of a frozen pool must come from such a file.
func roomsRecipe(t *testing.T) string {
	return strings.NewReplacer("keeps: data", "keeps: rooms", "shards: [ a, b, c ]", "moves: { when: idle, remember: 1h, grace: 1h }").Replace(dataRecipe(t))
}

func newTenantSite(t *testing.T, balancers int, recipe string) *tenantSite {
	s := &tenantSite{client: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}, blobs: map[string]string{}}
	var nodes []string
	for _, name := range []string{"a", "b", "c", "d"} {
		r := &imageRegistry{name: name, addr: porttest.Free(t), dir: t.TempDir()}
		r.start(t)
		s.registries = append(s.registries, r)
		nodes = append(nodes, name+"="+r.addr)
	}
	s.balancers = newMembers(t, "sqlite", strings.Join(nodes[:3], ","))[:balancers]
	for _, m := range s.balancers {
		m.config = recipe
		if balancers == 1 {
			m.gossip = ""
		}
	}
	s.boot(t)
	return s
}

// freeze makes the balancers remember their rooms for a year, one after the other.
func (s *tenantSite) freeze(t *testing.T) {
	for _, m := range s.balancers {
		m.config = strings.Replace(m.config, "remember: 1h", "remember: 8760h", 1)
		m.write(t)
		m.must(t, "reload")
	}
}

func (s *tenantSite) boot(t *testing.T) {
	boot(t, s.balancers...)
	if len(s.balancers) > 1 {
		agree(t, s.balancers)
	}
}

// push uploads a new blob for a tenant, through the next balancer.
func (s *tenantSite) push(tenant string) error {
	content := fmt.Sprint("blob ", len(s.blobs))
	blobs := "/v2/" + tenant + "/web/blobs/"
	digest := fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(content)))
	resp, text, err := do(s.client, http.MethodPost, s.balancers[len(s.blobs)%len(s.balancers)].url(blobs+"uploads/"), nil)
	if err == nil && resp.StatusCode == http.StatusAccepted {
		resp, text, err = do(s.client, http.MethodPut, resp.Header.Get("Location")+"&digest="+digest, []byte(content))
	}
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusCreated {
		return fmt.Errorf("status %d: %s", resp.StatusCode, text)
	}
	s.blobs[blobs+digest] = content
	return nil
}

// writeAndCheck pushes for each of n tenants, retrying as clients do. It then reads all blobs through each balancer.
func (s *tenantSite) writeAndCheck(t *testing.T, when string, n int) {
	t.Helper()
	for i := range n {
		waittest.Until(t, func() string {
			if err := s.push(fmt.Sprint("tenant", i)); err != nil {
				return fmt.Sprintf("%s, tenant %d cannot push: %v", when, i, err)
			}
			return ""
		})
	}
	for _, m := range s.balancers {
		for path, want := range s.blobs {
			if _, got, err := do(s.client, http.MethodGet, m.url(path), nil); got != want {
				t.Fatalf("%s, GET %s through %s = %q, %v; want %q", when, path, m.name, got, err, want)
			}
		}
	}
}

func (s *tenantSite) awaitNode(t *testing.T, name string, up bool) {
	for _, m := range s.balancers {
		m.awaitNode(t, name, up)
	}
}

func (s *tenantSite) upgrade(t *testing.T) {
	for _, m := range s.balancers {
		m.upgrade(t)
	}
}

func (s *tenantSite) restart(t *testing.T) {
	for _, m := range s.balancers {
		m.must(t, "stop", "--no-wait")
	}
	for _, m := range s.balancers {
		m.roost(t, "stop") // waits, or finds that it has stopped
	}
	s.boot(t)
}

func TestTenantsOfAFrozenPoolKeepTheirRegistry(t *testing.T) {
	t.Parallel()
	for _, balancers := range []int{1, 3} {
		t.Run(fmt.Sprint(balancers, " balancers"), func(t *testing.T) {
			t.Parallel()
			s := newTenantSite(t, balancers, roomsRecipe(t))
			s.writeAndCheck(t, "at first", 20)
			s.freeze(t)

			failed := s.registries[0]
			failed.kill()
			wantRefusal := func(when string) {
				s.awaitNode(t, failed.name, false)
				if tenant := failed.tenants()[0]; s.push(tenant) == nil {
					t.Fatalf("%s, %s could push while its registry was down", when, tenant)
				}
			}
			wantRefusal("after the failure")
			s.upgrade(t)
			wantRefusal("after an upgrade")
			s.restart(t)
			wantRefusal("after a restart")
			failed.start(t)
			s.awaitNode(t, failed.name, true)
			s.writeAndCheck(t, "after the registry's restart", 20)

			added := s.registries[3]
			s.balancers[0].must(t, "nodes", "add", added.name+"="+added.addr, "--wait")
			s.writeAndCheck(t, "after a join", 50)
			if got := added.tenants(); len(got) > 0 {
				t.Errorf("the new registry has got the tenants %v, want none", got)
			}
			s.upgrade(t)
			s.writeAndCheck(t, "after an upgrade", 50)
			s.restart(t)
			s.writeAndCheck(t, "after a restart", 50)
		})
	}
}

// remap follows the manual's steps for adding a shard. The balancers switch one by one, and all must find all blobs in between.
func (s *tenantSite) remap(t *testing.T, recipe, nodes string, tenants int) {
	var list []string
	for _, r := range s.registries {
		list = append(list, r.tenants()...)
	}
	dir := files(t.TempDir())
	keys := dir.write(t, "tenants.txt", []byte(strings.Join(list, "\n")))
	draft := *s.balancers[0]
	draft.state = t.TempDir()
	draft.nodes = nodes
	draft.config = recipe
	recipe += s.balancers[0].must(t, "keys", "compare", keys, draft.write(t), "--pins")
	draft.config = recipe
	s.balancers[0].must(t, "keys", "compare", keys, draft.write(t))
	for _, m := range s.balancers {
		m.nodes = nodes
		m.config = recipe
		m.write(t)
		if _, stderr, code := m.roost(t, "reload"); code != 1 || !strings.Contains(stderr, "tenants without a pin get another node") {
			t.Fatalf("a reload without --remap exits with %d: %s\nwant 1, and the tenants concerned", code, stderr)
		}
		m.must(t, "reload", "--remap")
		s.writeAndCheck(t, "after the switch of "+m.name, tenants)
	}
}

func TestRegistriesSwitchToDataAndGetAFourthShard(t *testing.T) {
	t.Parallel()
	s := newTenantSite(t, 3, roomsRecipe(t))
	s.writeAndCheck(t, "at first", 20)
	s.freeze(t)
	s.remap(t, dataRecipe(t), s.balancers[0].nodes, 20)
	s.writeAndCheck(t, "with three shards", 30)

	added := s.registries[3]
	four := strings.Replace(s.balancers[0].config, "[ a, b, c ]", "[ a, b, c, d ]", 1)
	s.remap(t, four, s.balancers[0].nodes+",d="+added.addr, 30)
	s.writeAndCheck(t, "with four shards", 60)
	if len(added.tenants()) == 0 {
		t.Error("the new registry got none of 30 new tenants")
	}

	added.kill()
	for _, m := range s.balancers {
		m.kill()
		m.state = shortDir(t)
	}
	s.boot(t)
	if tenant := added.tenants()[0]; s.push(tenant) == nil {
		t.Fatalf("%s could push while its registry was down", tenant)
	}
	added.start(t)
	s.awaitNode(t, added.name, true)
	s.writeAndCheck(t, "after the loss of all state", 60)
}
