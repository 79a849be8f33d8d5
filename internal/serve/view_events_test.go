package serve

import (
	"crypto/tls"
	"fmt"
	"slices"
	"strings"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// Without these kinds, the view would hide an operator's first changes, and a port scan would fill its list of events.
func TestEventsOfTheStartChangesAndFailedHandshakesHaveTheirKinds(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "a")
	cert, key, roots := certificate(t, "one")
	conf := fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\", tls: { certificates: [ { cert: %s, key: %s } ] } } }\n"+
		"pools: { fn: { nodes: [ a=%s ] } }\n", cert, key, node)
	lb := start(t, conf, testOptions{})
	lb.change(core.SetHomes{Pool: "fn", Homes: 1})
	lb.write(strings.Replace(conf, "a=", "b=", 1))
	lb.reloaded()
	if conn, err := tls.Dial("tcp", lb.addr("web"), &tls.Config{RootCAs: roots, ServerName: "another"}); err == nil {
		conn.Close()
		t.Fatal("the handshake for another name succeeded, want an error")
	}

	want := []api.EventKind{api.EventRoutine, api.EventRequested, api.EventRequested, api.EventServing}
	waittest.Until(t, func() string {
		var got []api.EventKind
		for _, e := range lb.events.Latest(100) {
			if e.Tag.Kind != api.EventOrdinary {
				got = append(got, e.Tag.Kind)
			}
		}
		if !slices.Equal(got, want) {
			return fmt.Sprintf("kinds of the events, latest first = %v, want %v", got, want)
		}
		return ""
	})
}

func TestViewShowsPinsWithoutTheirSecretKeys(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "a")
	lb, operator, _ := startViewed(t, "{ nodes: [ a="+node+" ] }", `routes: [ { key: "cookie:sid" } ]`)
	lb.change(core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: "s3cret", Nodes: []core.NodeID{"a"}}})
	lb.change(core.RemovePin{Pool: "fn", Key: "s3cret"})
	v := awaitView(lb, operator, "the view shows the removal of the pin", func(v *api.View) bool {
		return strings.Contains(fmt.Sprint(v.Events), "unpin")
	})
	if text := fmt.Sprint(v.Events, v.Pins); strings.Contains(text, "s3cret") {
		t.Errorf("the view's events reveal the key: %s", text)
	}
}
