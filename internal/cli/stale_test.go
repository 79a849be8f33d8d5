package cli

import (
	"slices"
	"testing"
	"time"

	"roost"
)

func TestStatusKeepsReportingUnusableFiles(t *testing.T) {
	t.Parallel()
	now := time.Now()
	s := healthy()
	s.StaleFiles = []roost.StaleFile{
		{Listener: "web", Setting: "certificates", File: "/etc/web.pem", Since: now.Add(-3 * time.Hour), Reason: "certificate /etc/web.pem: it is empty"},
		{Listener: "admin", Setting: "ticket_keys", File: "a.key, b.key", Since: now.Add(-time.Hour), Reason: "evil\x1b[2J"},
	}
	want := []string{
		"listener web: the certificate in /etc/web.pem could not be loaded for the last 3h0m; the old one is still served: certificate /etc/web.pem: it is empty",
		"listener admin: the ticket keys in a.key, b.key could not be loaded for the last 1h0m; the old ones are still used: evil\ufffd[2J",
	}
	if got := problems(s, now); !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}
