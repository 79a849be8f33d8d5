package e2e

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"roost/internal/cluster/messages"
	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/testkit/porttest"
)

// nginx or HAProxy must keep serving a real agent's service while another member sends malformed announcements.
func TestAnnouncementsReachNginxAndHAProxyAndBreakNeither(t *testing.T) {
	t.Parallel()
	odd := []string{`"`, "'", "{", "}", ";", "$uri", "${x}", "\x00", "\n", "\r", " ", "#", `\`, "%[src]", strings.Repeat("a", 10_000)}
	for _, name := range []string{"nginx", "haproxy"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := startFrontProxy(t, name)
			to := &member{gossip: porttest.Free(t), key: gossipKey(t)}
			node := nodeWithBody(t, "shop")
			f.configure(t, "gossip: { listen: %q, key: %q, member: lb }\nannounced: { domains: '*' }", to.gossip, to.key)
			startLocalAgent(t, "app1", to, "--name", "shop", "--domains", "shop.test", "--port", portIn(node))
			f.serves(t, "shop.test", "shop")

			stranger := joinAsAgent(t, to)
			rnd := rand.New(rand.NewPCG(1, 1))
			one := func(usual ...string) string {
				text := usual[rnd.IntN(len(usual))]
				if rnd.IntN(4) == 0 {
					text += "zq" + odd[rnd.IntN(len(odd))] + "zq"
				}
				return text
			}
			for round := range 5 {
				last := core.Announcement{Service: "last", Domains: []string{fmt.Sprintf("round%d.test", round)}, Protocol: "http", Addr: node, Weight: core.WeightOne, Since: 1 << 62}
				message := control.Announcements{Services: []core.Announcement{last}}
				for range 100 {
					a := last
					n := fmt.Sprint(rnd.IntN(60))
					a.Service, a.Protocol, a.Addr = core.ServiceID(one("s"+n, "S"+n, "s-"+n, "s."+n, "s_"+n, n)), one("http", "http", "h2c"), one(node)
					a.Domains = []string{one(n+".test", "*."+n+".test", "shop.test", "roost.invalid", "*.invalid", "::"+n, "_"+n, "-"+n, strings.Repeat(n+".", 80)+"test")}
					a.Key, a.Weight = one("", "none", "header:x-a", "cookie:a.b", "query:a", "{path[1]}-"), 1+rnd.Uint32N(core.MaxWeight)
					message.Services = append(message.Services, a)
				}
				if err := stranger.PublishTopic(messages.Encode(message)); err != nil {
					t.Fatal(err)
				}
				f.serves(t, last.Domains[0], "shop")
				f.serves(t, "shop.test", "shop")
				if s := f.await(t, core.RenderInForce, ""); s.Failures > 0 {
					t.Errorf("render status after malformed announcements = %+v, want no failures", s)
				}
				for line := range strings.Lines(f.text(t)) {
					for _, text := range odd {
						if strings.Contains(line, "zq"+text) && !strings.HasPrefix(strings.TrimSpace(line), "#") {
							t.Errorf("the rendered file contains unescaped text from an announcement: %.200q", line)
						}
					}
				}
			}
		})
	}
}
