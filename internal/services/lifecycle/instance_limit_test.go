package lifecycle

import (
	"strings"
	"testing"

	"roost/internal/core"
)

func TestInstanceLimitGivesTheRemedyThatFitsTheService(t *testing.T) {
	single := core.Service{Max: 1, Listeners: []string{":80"}}
	several := core.Service{Max: 4, Listeners: []string{":80"}}
	pooled := core.Service{Max: 1, Group: "shop"}
	for name, c := range map[string]struct {
		service core.Service
		command string
		relayed string
		want    string // the end of the message
	}{
		"handed over":            {several, "docker run app", "", ""},
		"one instance":           {single, "docker run app", "no handover", ""},
		"published":              {several, "docker run app", "no handover", "single published port; to run more, put the service behind a pool"},
		"published in a pool":    {pooled, "docker run app", "no handover", ""},
		"host network":           {several, "docker run --net=host app", "no handover", `remove "--network host", and put the service behind a pool`},
		"host network in a pool": {pooled, "docker run --net=host app", "no handover", `port 3000 of this host; to run more, remove "--network host"`},
		"program":                {several, "node server.js", "no handover", "services with different ports"},
		"program in a pool":      {pooled, "node server.js", "no handover", "services with different ports"},
	} {
		m := Machine{Service: c.service, Relayed: c.relayed}
		m.Service.Command = strings.Fields(c.command)
		m.Service.Port = 3000
		if got := m.InstanceLimit(); !strings.HasSuffix(got, c.want) || (c.want == "" && got != "") {
			t.Errorf("%s: InstanceLimit() = %q, want a text that ends in %q", name, got, c.want)
		}
	}
}
