package e2e

import (
	"net/http"
	"testing"
)

func TestConversationsThatBeginWhileGossipIsCutStayTogether(t *testing.T) {
	balancers := []string{"lb1", "lb2", "lb3"}
	nodes := []string{"n1", "n2", "n3", "n4"}
	s := newSite(t, "client", "lb1", "lb2", "lb3", "n1", "n2", "n3", "n4")
	c := &conversations{client: &http.Client{Timeout: patience, Transport: &http.Transport{DialContext: s.hosts["client"].dial}}}
	var addrs []string
	for _, name := range nodes {
		ln := s.hosts[name].listen(t, 80)
		serveNode(t, ln, c.node(name))
		addrs = append(addrs, ln.Addr().String())
	}
	ms := membersOn(t, s, balancers, nil)
	for _, m := range ms {
		m.config, m.nodes = rememberConfig, nodeList(addrs...)
	}
	boot(t, ms...)
	agree(t, ms)
	awaitNewKeys(t, "new", ms...)

	s.partSides([]string{"lb1"}, []string{"lb2", "lb3"})
	awaitNewKeys(t, "by_table", ms...)
	c.round(t, ms[0])
	c.round(t, ms[1])
	c.round(t, ms...)
	c.checkStayed(t)

	// Only one side sees these conversations before the network heals.
	c.prefix = "later"
	c.last = [conversationCount]string{}
	c.round(t, ms[0])
	s.heal()
	awaitNewKeys(t, "new", ms...)
	c.round(t, ms[1:]...)
	c.round(t, ms...)
	c.checkStayed(t)
}
