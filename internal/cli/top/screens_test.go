package top

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// troubled returns the parts that all screens share, for a balancer with three problems.
func troubled(screen string) *api.View {
	pool := sample(3)
	all := []core.Problem{
		{Code: "service_failing", Severity: api.LevelError, Subject: core.Subject{Kind: api.KindService, Name: "notes"}, Since: pool.Time.Add(-time.Minute),
			Text: "Service notes refuses clients: it exited with status 1 before it was ready, 3 times in a row.", Fix: "Read its output with 'roost services logs notes'."},
		pool.Problems[0],
		{Code: "certificate_expiring", Severity: api.LevelWarn, Subject: core.Subject{Kind: api.KindCertificate, Name: "/etc/roost/shop.pem"},
			Text: "The certificate /etc/roost/shop.pem expires in 3 days.", Fix: "Renew it.", Details: []string{"for shop.example.com"}},
	}
	return &api.View{Screen: screen, Start: api.ScreenOverview, Time: pool.Time, Pools: pool.Pools, Events: pool.Events,
		Problems: all, ProblemCount: len(all), Headline: api.Headline{Level: api.LevelError, Text: all[0].Text, Short: all[0].Text}}
}

// sampleOverview returns an overview with two pools, plus the given number of tenant pools.
func sampleOverview(more int) *api.View {
	v := troubled(api.ScreenOverview)
	v.Totals = api.Totals{Rate: 7600, Errors: 0.0001, Connections: 1420, InFlight: 139}
	v.Items = []api.Item{
		{Kind: api.KindListener, Name: "web", State: "open", Detail: ":443, TLS", Counted: true, Traffic: api.Traffic{Rate: 7600, Errors: 0.0001, Connections: 1420}},
		{Kind: api.KindRoute, Name: "api", State: "→ functions", Detail: "api.example.com/v1/*", Level: api.LevelWarn, Pool: "functions", Counted: true, Traffic: api.Traffic{Rate: 7555}},
		{Kind: api.KindPool, Name: "functions", State: "2 of 3 nodes healthy", Detail: "91 % came home", Level: api.LevelWarn, Problems: 1, Pool: "functions",
			Counted: true, Traffic: api.Traffic{Rate: 7555}},
		{Kind: api.KindPool, Name: "rooms", State: "4 nodes healthy", Detail: "14 groups", Pool: "rooms", Counted: true, Traffic: api.Traffic{Rate: 5, Connections: 1200}},
		{Kind: api.KindService, Name: "notes", State: "refusing clients", Detail: ":8082", Level: api.LevelError, Problems: 1, Service: "notes"},
		{Kind: api.KindService, Name: "wiki", State: "2 of 2 nodes up", Detail: "wiki.example.com from web1, web2", Pool: "wiki", Counted: true, Traffic: api.Traffic{Rate: 40}},
		{Kind: api.KindCertificate, Name: "/etc/roost/shop.pem", State: "expires in 3 days", Detail: "shop.example.com", Level: api.LevelWarn, Problems: 1},
		{Kind: api.KindMember, Name: "lb1", State: "this balancer, leader", Detail: "balancer, 10.0.0.1:7946"},
	}
	for i := range more {
		name := fmt.Sprintf("tenant-%d", i+1)
		v.Items = append(v.Items, api.Item{Kind: api.KindPool, Name: name, State: "2 nodes healthy", Pool: core.PoolID(name), Counted: true, Traffic: api.Traffic{Rate: float64(i * 7 % 90)}})
	}
	return v
}

// sampleDevices returns the view of a pool with groups, in which b3 is draining.
func sampleDevices() *api.View {
	v := troubled(api.ScreenPool)
	v.Pool = "fleet"
	v.Totals.Rate = 12
	v.Problems = []core.Problem{{Code: "groups_split", Severity: api.LevelWarn, Subject: core.Subject{Kind: api.KindPool, Name: "fleet"},
		Text: "Pool fleet has 1 split group, with 40 connections still to move.", Fix: "This ends by itself."}}
	v.ProblemCount = 1
	v.Headline = api.Headline{Level: api.LevelWarn, Text: v.Problems[0].Text}
	v.History = api.History{StepSeconds: 30, Rate: []float64{40, 3, 2, 2, 3, 2, 1, 2, 3, 2, 30, 12}, RateCeiling: 50}
	for i, f := range []api.Figures{{Open: 450, Share: 400, Groups: 5}, {Open: 330, Share: 400, Groups: 4}, {Open: 120, Groups: 1}, {Open: 300, Share: 400, Groups: 4}} {
		f.Connections = int64(f.Open)
		v.Nodes = append(v.Nodes, api.ViewNode{ID: core.NodeID(fmt.Sprint("b", i+1)), Address: fmt.Sprintf("10.0.1.%d:1883", i+1), Weight: 1, State: api.StateHealthy, Figures: f})
	}
	v.Nodes[2].State = api.StateDraining
	v.Groups = &api.Groups{Connections: 1200, Count: 14, Split: 1, Strays: 40, Balance: "The fullest node, b1, has 112 % of its share.",
		Progress: []api.Progress{{Text: "Draining b3: 120 of 400 connections left", Done: 0.7}}}
	for i, name := range []string{"acme", "hooli", "slot 77", "globex", "initech", "umbrella", "stark", "wayne", "wonka"} {
		v.Groups.Largest = append(v.Groups.Largest, api.Group{Name: name, Masked: i == 2, Node: v.Nodes[i%4].ID, Connections: 320 / (i + 1), Split: i == 1})
	}
	return v
}

func sampleService() *api.View {
	v := troubled(api.ScreenService)
	v.Service = &api.ViewService{ID: "notes", State: "refusing clients", Level: api.LevelError, Since: v.Time.Add(-time.Minute), Facts: []api.Fact{
		{Name: "Last wake-up", Text: "2 min ago, by a connection from 10.0.0.7; it took 240 ms"}, {Name: "Address", Text: ":8082"}, {Name: "So far", Text: "4 starts, 1 wake-up"}}}
	for i := range 60 {
		v.Service.Output = append(v.Service.Output, fmt.Sprintf("GET /notes/%d 200", i+1))
	}
	v.Service.Output = append(v.Service.Output, "\x1b]0;title\a\x1b[2J\u009b", "Error: cannot open /srv/notes/notes.db: "+strings.Repeat("no space left on device; ", 2))
	return v
}

func sampleAnnounced() *api.View {
	v := sample(3)
	v.Origin = "Announced for wiki.example.com by web1, web2, web3."
	for i := range v.Nodes {
		v.Nodes[i].Agent = fmt.Sprint("web", i+1)
	}
	return v
}

func printed(t *testing.T, v *api.View) string {
	t.Helper()
	var b strings.Builder
	if err := Print(&b, v); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func TestGoldenScreens(t *testing.T) {
	for name, v := range map[string]*api.View{"overview": sampleOverview(0), "overview-1000-pools": sampleOverview(998),
		"devices": sampleDevices(), "service": sampleService(), "announced": sampleAnnounced()} {
		golden(t, name+"-80x24.txt", text(showing(v, 80, 24)))
		golden(t, name+"-200x50.txt", text(showing(v, 200, 50)))
	}
}

func TestOverviewOpensTheSelectedItem(t *testing.T) {
	overview := api.Screen{Overview: true}
	for keys, want := range map[string]api.Screen{
		"\n":                 {Service: "notes"}, // the worst problem
		"↓\n":                {Pool: "functions"},
		"/WIKI\n":            {Pool: "wiki"},
		"/route api\n":       {Pool: "functions"},
		"/tenant-99\n":       {Pool: "tenant-99"},
		"/tenant-99↓\n":      {Pool: "tenant-990"},
		"/nothing\n":         overview,
		"/nothing\x1b\n":     {Service: "notes"},
		"fG\n":               {Pool: "functions"},
		"sss↓↓↓↓\n":          {Pool: "rooms"},
		"\t\t\t\t\n":         {Pool: "wiki"},
		"\t\t\t\t\t\t\t\t\n": {Service: "notes"},
		"G\n":                overview, // a member has no screen
	} {
		s := showing(sampleOverview(998), 80, 24)
		if typeIn(s, keys); s.screen != want {
			t.Errorf("keys %q open %+v, want %+v", keys, s.screen, want)
		}
	}
}

func TestEscapeReturnsToTheSameItem(t *testing.T) {
	s := showing(sampleOverview(998), 80, 24)
	typeIn(s, "/tenant-50↓\n")
	s.show(sample(3))
	if typeIn(s, "\t\x1b"); s.screen.Overview {
		t.Error("Escape in the list of keys opened the overview, want the pool's screen")
	}
	if typeIn(s, "\x1b"); !s.screen.Overview {
		t.Errorf("Escape on the pool's screen opens %+v, want the overview", s.screen)
	}
	v := sampleOverview(998)
	slices.Reverse(v.Items)
	s.show(v)
	shows(t, s, ">tenant-500 ")
	shows(t, s, `11 of 1,006 for "tenant-50"`)
}

func TestEveryScreenListsAllProblems(t *testing.T) {
	all := troubled("").Problems
	for _, v := range []*api.View{sampleOverview(0), sample(3), sampleDevices(), sampleService()} {
		long := all[0]
		long.Text = strings.Repeat("A very long sentence, ", 20) + "\x1b ends."
		v.Problems = append([]core.Problem{long}, all[1:]...)
		v.ProblemCount = 60
		v.Headline = api.Headline{Level: long.Severity, Text: long.Text, Short: "Short."}
		s := showing(v, 80, 40)
		out := printed(t, v)
		shows(t, s, "60 problems")
		typeIn(s, "!")
		for _, want := range []string{all[1].Text, all[2].Text, all[2].Details[0], all[0].Fix, all[1].Fix, all[1].Code, "And 57 more"} {
			if shows(t, s, want); !strings.Contains(out, want) {
				t.Errorf("the output of Print lacks %q:\n%s", want, out)
			}
		}
		if strings.Split(out, "\n")[1] != "!! "+escape(long.Text) || strings.Count(out, escape(long.Text)) != 2 || strings.ContainsAny(out, "\x1b\a\u009b>") {
			t.Errorf("Print: want the long problem in full, as headline and in the list, and no control characters or cursor; got:\n%s", out)
		}
	}
}

func TestPrintHasEveryItem(t *testing.T) {
	v := sampleOverview(998)
	v.Items[3].Name = strings.Repeat("long", 30)
	out := printed(t, v)
	for _, item := range v.Items {
		if !strings.Contains(out, " "+item.Name+" ") || !strings.Contains(out, item.Detail) {
			t.Fatalf("the output of Print lacks the full name or detail of %s %s", item.Kind, item.Name)
		}
	}
}

func TestOutputScrolls(t *testing.T) {
	s := showing(sampleService(), 80, 24)
	typeIn(s, "g")
	shows(t, s, "/notes/1 ")
	if typeIn(s, "↓"); strings.Contains(text(s), "/notes/1 ") {
		t.Error("the first line of the service's output is still shown after scrolling down")
	}
	typeIn(s, "G")
	shows(t, s, "cannot open")
}

func TestKeysActOnTheSelectedGroup(t *testing.T) {
	b := newBalancer(t)
	s := showing(sampleDevices(), 80, 24)
	if got := b.use(s, "\t↓p\ny"); !strings.HasSuffix(got, `{"key":"hooli","nodes":["b1"]}`) {
		t.Errorf("pinning the selected group made the change %q, want a pin of hooli to b1", got)
	}
	typeIn(s, "↓p")
	shows(t, s, "not shown in full")
}
