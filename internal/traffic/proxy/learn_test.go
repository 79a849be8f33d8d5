package proxy

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/protocol/h1"
)

// issue describes an exchange whose response has the ID "new".
type issue struct {
	request, status, field, body string
	learned                      bool
}

func issues() map[string]issue {
	const body = `{"job":"new"}`
	return map[string]issue{
		"cookie":                {"GET /", "200", "Set-Cookie: s=new", "", true},
		"header":                {"GET /", "200", "X-JOB: new", "", true},
		"header of a 201":       {"POST /", "201", "X-Job: new", "", true},
		"other header":          {"GET /", "200", "X-Jab: new", "", false},
		"location":              {"POST /", "201", "Location: http://h/?job=new", "", true},
		"relative location":     {"POST /", "202", "Location: poll?job=new", "", true},
		"other pool":            {"POST /", "201", "Location: http://other/?job=new", "", false},
		"body without a key":    {"GET /", "200", "A: b", body, true},
		"body of a 201":         {"POST /", "201", "A: b", body, true},
		"body of a POST":        {"POST /?job=old", "200", "A: b", body, true},
		"end of the body":       {"POST /", "200", "A: b", "/?job=new", true},
		"body of a GET":         {"GET /?job=old", "200", "A: b", body, false},
		"body of an error":      {"POST /", "400", "A: b", body, false},
		"body within the limit": {"POST /", "200", "A: b", strings.Repeat(" ", 4084) + body, true},
		"body beyond the limit": {"POST /", "200", "A: b", strings.Repeat(" ", 4085) + body, false},
		"cut by the limit":      {"POST /", "200", "A: b", strings.Repeat(" ", 4088) + "?job=newer", false},
	}
}

// prepare returns a site that has learned only the ID "old", and a function that runs the exchange.
func (c issue) prepare(t *testing.T) (_ *site, run func()) {
	s := newSiteWithKey(t, core.KeyOp{From: core.FromQuery, Name: "job"})
	s.x.Env.Now = &s.now
	rt := s.route()
	rt.Learns = append(rt.Learns, core.KeyProgram{Ops: []core.KeyOp{{From: core.FromField, Field: "x-job"}}},
		core.KeyProgram{Ops: []core.KeyOp{{From: core.FromCookie, Name: "s"}}})
	s.snap.Listeners[0].Routes = []*core.Route{{PoolID: "other", Match: core.Match{Hosts: []string{"other"}}, Keys: rt.Keys}, rt}
	pick.Bind(s.pool, s.pool.Table.Hash.Sum([]byte("old")), 0, noon)
	request := lines(c.request+" HTTP/1.1", "Host: h")
	response := lines("HTTP/1.1 "+c.status+" X", c.field, fmt.Sprint("Content-Length: ", len(c.body)))
	parse(t, h1.Request, request, &s.req)
	parse(t, h1.Response, response, &s.res)
	body := []byte(c.body)
	buf := make([]byte, 0, 1)
	return s, func() {
		s.x.Accept(s.snap, &s.peer, &s.req, request, noon, noon)
		s.x.Key.Recall = false // there are no peers to ask
		s.choose()
		s.x.HandleResponse(&s.res, response, noon)
		for i := range body {
			if s.x.ResBody.Raw() != 0 {
				s.x.ResBody.Skip(1)
			} else if out, _, err := s.x.ResBody.Next(buf, body[i:i+1]); string(out) != c.body[i:i+1] {
				t.Fatalf("Next for byte %d = %q, %v; want it forwarded at once", i, out, err)
			}
		}
		s.x.End(core.StageDone, core.NoFault, nil, noon)
		s.x.Finish(noon)
	}
}

func (s *site) nodeOf(key string) core.NodeRef {
	m, _ := keymemory.Of(s.pool)
	return m.Get(s.pool.Table.Hash.Sum([]byte(key)), s.now).Node
}

func TestIssuedKeysAreLearned(t *testing.T) {
	for name, c := range issues() {
		s, run := c.prepare(t)
		run()
		want := core.NoNode
		if c.learned {
			want = s.x.Attempt.Node
		}
		if got, at := s.nodeOf("new"), s.pool.Live.DuplicateAt.Load(); got != want || at != 0 {
			t.Errorf("%s: the key has node %d, and DuplicateAt is %d; want node %d and 0", name, got, at, want)
		}
	}
}

func TestFurtherIDsInABodyAreLearned(t *testing.T) {
	const id = "0f3a9c51"
	const member = `{"job":"` + id + `"}`
	for _, c := range []struct {
		request, body, key string
		want               bool
	}{
		{"POST /", `{"owner":{"job":7},"job":"` + id + `"}`, id, true},
		{"POST /", `{"job":"first","kernel":` + member + `}`, id, true},
		{"POST /", `{"job":"first","owner":{"job":7}}`, "7", false},
		{"POST /", strings.Repeat(`{"job":7}`, 9) + member, id, true},
		{"POST /", strings.Repeat(`{"job":"12345678"}`, maxIssuedValues) + member, id, false},
		{"GET /", `{"job":"first"}` + member, id, false},
		{"POST /?job=old", `{"job":"old"}` + member, id, false},
	} {
		s, run := issue{request: c.request, status: "200", field: "A: b", body: c.body}.prepare(t)
		run()
		if got := s.nodeOf(c.key) == s.x.Attempt.Node; got != c.want {
			t.Errorf("%s with the response %s: %s is learned: %t, want %t", c.request, c.body, c.key, got, c.want)
		}
	}
}

func TestFurtherIDOfAnotherNodeIsOnlyAMention(t *testing.T) {
	s, run := issue{request: "POST /", status: "201", field: "A: b", body: `{"job":"new","parent":{"job":"0f3a9c51"}}`}.prepare(t)
	pick.Bind(s.pool, s.pool.Table.Hash.Sum([]byte("0f3a9c51")), 2, noon)
	s.setNode(2, core.AdminDraining, core.Healthy) // so that another node responds
	run()
	if got, at := s.nodeOf("0f3a9c51"), s.pool.Live.DuplicateAt.Load(); got != 2 || at != 0 {
		t.Errorf("the ID has node %d, and DuplicateAt is %d; want node 2 and 0", got, at)
	}
}

func TestRequestThatCreatesAnIDAcceptsNoCompression(t *testing.T) {
	for _, c := range []struct {
		from          core.KeySource
		request, want string
	}{
		{core.FromQuery, "POST /", "identity"},
		{core.FromQuery, "POST /?job=old", "gzip, br"},
		{core.FromQuery, "GET /", "gzip, br"},
		{core.FromSegment, "POST /", "gzip, br"},
	} {
		s := newSiteWithKey(t, core.KeyOp{From: c.from, Name: "job"})
		request := lines(c.request+" HTTP/1.1", "Host: h", "Accept-Encoding: gzip, br")
		parse(t, h1.Request, request, &s.req)
		s.x.Accept(s.snap, &s.peer, &s.req, request, noon, noon)
		s.x.Key.Recall = false // there are no peers to ask
		s.choose()
		if got := string(s.x.AppendRequest(nil)); !strings.Contains(got, "Accept-Encoding: "+c.want+"\r\n") {
			t.Errorf("%+v: the node gets %q", c, got)
		}
	}
}

func TestIssuedKeyOfAnotherNode(t *testing.T) {
	for name, c := range issues() {
		s, run := c.prepare(t)
		m, _ := keymemory.Of(s.pool)
		m.Learn(s.pool.Table.Hash.Sum([]byte("new")), 2, noon)
		s.setNode(2, core.AdminDraining, core.Healthy) // so that another node responds
		run()
		wantMoved := name == "cookie" || name == "location" || name == "header of a 201"
		wantReported := c.learned && strings.HasPrefix(c.request, "POST")
		if moved, reported := s.nodeOf("new") != 2, s.pool.Live.DuplicateAt.Load() != 0; moved != wantMoved || reported != wantReported {
			t.Errorf("%s: moved = %t, reported = %t; want %t and %t", name, moved, reported, wantMoved, wantReported)
		}
	}
}

// A route without a key sends a session to any node, which may repeat its cookie or header field. The
// listener need not have a slot for that field.
func TestEchoedKeyDoesNotMoveItsSession(t *testing.T) {
	for _, c := range []struct {
		sent, returned string
		wantMoved      bool
	}{
		{"Cookie: a=b; s=old", "Set-Cookie: s=old", false},
		{"Cookie: a=old; s=other", "Set-Cookie: s=old", true},
		{"X-JOB: old", "X-Job: old", false},
		{"X-Job: other", "X-Job: old", true},
	} {
		s := newSite(t, core.MissingBalance)
		s.snap.Listeners[0].FieldNames = []string{"x-org"}
		s.route().Keys = nil
		s.route().Learns = []core.KeyProgram{
			{Ops: []core.KeyOp{{From: core.FromField, Field: "x-job"}}},
			{Ops: []core.KeyOp{{From: core.FromCookie, Field: "cookie", Name: "s"}}},
		}
		pick.Bind(s.pool, s.pool.Table.Hash.Sum([]byte("old")), 2, noon)
		s.setNode(2, core.AdminDraining, core.Healthy) // so that another node responds
		s.begin("", c.sent)
		response := lines("HTTP/1.1 201 Created", "Content-Length: 0", c.returned)
		parse(t, h1.Response, response, &s.res)
		s.x.HandleResponse(&s.res, response, noon)
		if moved := s.nodeOf("old") != 2; moved != c.wantMoved {
			t.Errorf("after %q in response to %q: moved = %t, want %t", c.returned, c.sent, moved, c.wantMoved)
		}
	}
}

func TestIDThatIsNotFoundGetsNoNode(t *testing.T) {
	for status, want := range map[string]bool{"200": true, "404": false} {
		s, run := issue{request: "GET /?job=early", status: status, field: "A: b"}.prepare(t)
		run()
		if bound := s.nodeOf("early") != core.NoNode; bound != want {
			t.Errorf("after the status %s, the ID has a node: %t, want %t", status, bound, want)
		}
	}
}

func TestLearningIssuedKeysAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	for name, c := range issues() {
		_, run := c.prepare(t)
		if allocs := testing.AllocsPerRun(10, run); allocs != 0 {
			t.Errorf("%s: %v allocations, want 0", name, allocs)
		}
	}
}

// Tomcat sets a cookie, and repeats its value in links for clients that keep no cookies.
func TestGuessForJSessionIDYieldsToTheNodeThatAPeerLearned(t *testing.T) {
	newBalancer := func() (*site, keymemory.Memory) {
		s := newSite(t, core.MissingBalance)
		rt := s.route()
		rt.Keys = append(rt.Keys, core.KeyProgram{Ops: []core.KeyOp{{From: core.FromPath}}, Regexp: regexp.MustCompile(`;jsessionid=([^;/]+)`)})
		rt.Learns = rt.Keys
		m, _ := keymemory.Of(s.pool)
		return s, m
	}
	followLink := func(s *site) core.NodeRef {
		text := lines("GET /cart;jsessionid=token HTTP/1.1", "Host: h")
		parse(t, h1.Request, text, &s.req)
		s.x.Accept(s.snap, &s.peer, &s.req, text, s.now, s.now)
		if !s.x.Key.Recall {
			t.Error("Key.Recall = false, want a lookup on the peers before a guess")
		}
		s.x.Key.Recall = false // no peer has responded in time
		s.choose()
		node, _ := s.finish()
		return node
	}
	learner, learned := newBalancer()
	guesser, guessed := newBalancer()
	guesser.now = guesser.now.Add(5 * time.Second) // the guess is the later entry
	guess := followLink(guesser)
	learner.setNode(guess, core.AdminDraining, core.Healthy) // so that another node issues the ID
	learner.begin("")
	issuer, _ := learner.finish("Set-Cookie: s=token")
	learner.setNode(guess, core.AdminUp, core.Healthy)

	now := guesser.now
	learner.now = now
	learned.Merge(guessed.TakeUnsent(now), 0, now)
	guessed.Merge(learned.TakeUnsent(now), 0, now)
	if a, b := followLink(learner), followLink(guesser); a != issuer || b != issuer || guess == issuer {
		t.Errorf("after a wrong guess of node %d, the balancers chose nodes %d and %d; want %d, which issued the ID", guess, a, b, issuer)
	}
}

func TestReplacedCookieValueIsEvictedFirst(t *testing.T) {
	for fields, want := range map[string]bool{
		"Set-Cookie: s=new":                              true,
		"Set-Cookie: s=; Max-Age=0":                      true,
		"Set-Cookie: s=old; Max-Age=60":                  false,
		"Set-Cookie: other=new":                          false,
		"Set-Cookie: s=; Max-Age=0\r\nSet-Cookie: s=old": false,
	} {
		s := newSite(t, core.MissingBalance)
		keymemory.Limit(s.snap.Pools, 0)
		m, _ := keymemory.Of(s.pool)
		old := s.pool.Table.Hash.Sum([]byte("old"))
		addRival := func(n core.KeyHash) core.KeyHash {
			key := old ^ n<<48 // in the same buckets as old
			m.Learn(key, 0, s.now)
			m.Put(key, 0, 0, s.now)
			return key
		}
		idlest := addRival(1)
		s.now = s.now.Add(time.Minute)
		s.begin("")
		node, _ := s.finish("Set-Cookie: s=old")
		s.begin("old")
		s.finish(fields)
		if got := s.nodeOf("old"); got != node {
			t.Errorf("%q: the old value has node %d, want %d while there is room", fields, got, node)
		}
		for n := core.KeyHash(2); n < 1000 && m.Get(old, s.now).Found && m.Get(idlest, s.now).Found; n++ {
			addRival(n)
		}
		if evicted, kept := !m.Get(old, s.now).Found, m.Get(idlest, s.now).Found; evicted != want || kept != want {
			t.Errorf("%q: old value evicted = %t, idlest session kept = %t; want both %t", fields, evicted, kept, want)
		}
	}
}

// A crawler gets a cookie with each response, and returns none.
func TestUnreturnedCookiesDoNotGrowTheMemoryOrLoseADrainingNode(t *testing.T) {
	s := newSite(t, core.MissingSetCookie)
	var budget atomic.Int64
	table := s.pool.Live.Choices.Load()
	budget.Store(1 << 30)
	table.SetBudget(&budget)
	s.now = s.now.Add(2 * s.pool.Settings.Remember)
	s.begin("")
	node, _ := s.finish()
	first := string(s.x.Record.Key)
	s.now = s.now.Add(time.Second)
	rnd := rand.New(rand.NewPCG(3, 4))
	for range 400_000 {
		pick.Offer(s.pool, core.KeyHash(rnd.Uint64()), node, s.now)
	}
	s.now = s.now.Add(time.Second)
	for n := range core.KeyHash(50) {
		pick.Offer(s.pool, s.pool.Table.Hash.Sum([]byte(first))^(n+1)<<48, node, s.now) // in the same buckets
	}
	if size := 1<<30 - budget.Load(); size > 9<<20 || s.nodeOf(first) != core.NoNode {
		t.Errorf("the memory takes %d bytes, and has node %d for the first cookie; want at most 9 MiB, and none", size, s.nodeOf(first))
	}
	s.setNode(node, core.AdminDraining, core.Healthy)
	s.begin(first)
	if got, _ := s.finish(); got != node {
		t.Errorf("the first cookie went to node %d, want its draining node %d", got, node)
	}
}

func TestNewKeyLosesItsPlaceAfterA404(t *testing.T) {
	for status, stays := range map[string]bool{"200": true, "404": false} {
		s, run := issue{"GET /?job=mine", status, "A: b", "", false}.prepare(t)
		s.pool.Settings.NewKeys = core.NewKeysByLoad
		run()
		if got := s.nodeOf("mine"); s.x.Attempt.Why != core.WhyLeastBusy || (got == s.x.Attempt.Node) != stays {
			t.Errorf("status %s: the key went to node %d (%v), and has node %d; want a choice by load that stays = %t", status, s.x.Attempt.Node, s.x.Attempt.Why, got, stays)
		}
	}
}

func TestUnknownCookieIsNeverPlacedByLoad(t *testing.T) {
	s := newSite(t, core.MissingBalance)
	s.pool.Settings.NewKeys = core.NewKeysByLoad
	if s.begin("lost"); s.x.Attempt.Why != core.WhyHome {
		t.Errorf("the node was chosen as %v, want %v", s.x.Attempt.Why, core.WhyHome)
	}
}
