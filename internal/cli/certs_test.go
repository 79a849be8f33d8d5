package cli

import (
	"strings"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
)

func TestCertsShowsEveryState(t *testing.T) {
	now := time.Date(2026, 11, 20, 12, 0, 0, 0, time.UTC)
	in := func(hours time.Duration) *time.Time { return new(now.Add(hours * time.Hour)) }
	all := &api.Certificates{
		ACME: &core.ACMEStatus{Certificates: []core.AutoCertStatus{
			{Name: "api.example.com", Issuer: "Let's Encrypt E7", NotAfter: in(80 * 24), NextOrder: in(50 * 24)},
			{Name: "late.example.com", Throttled: true},
			{Name: "new.example.com"},
			{Name: "old.example.com", Issuer: "Let's Encrypt E7", NotAfter: in(-24), NextOrder: in(3), Error: "http-01: no valid A records\x1b[2J found"},
		}},
		Files: []api.CertificateFile{{CertStatus: core.CertStatus{File: "/etc/roost/org.pem", Names: []string{"example.org", "*.example.org"}, Issuer: "Example CA", NotAfter: *in(240)}}},
	}
	var b strings.Builder
	if err := showCertificates(&b, all, now); err != nil {
		t.Fatal(err)
	}
	b.WriteString("\n")
	showACME(&b, all.ACME, now)
	golden(t, "certs.txt", b.String())
}
