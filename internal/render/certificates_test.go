package render_test

import (
	"fmt"
	"strings"
	"testing"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/render"
)

func withACME(t *testing.T, r core.Render, m render.Machine) *render.Output {
	t.Helper()
	cfg, diags := config.Parse("roost.yaml", []byte(`
state: /state
listeners: { plain: { address: ":80", redirect: https }, web: { address: ":443", tls: { acme: true } } }
routes: [ { match: { host: a.test } } ]
pools: { fn: { nodes: [ "10.0.0.1:80" ] } }`))
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %v", diags)
	}
	r.Listeners = []string{"plain", "web"}
	m.Automatic.Dir = "/state/render"
	m.Automatic.Placeholder = "/state/render/placeholder.pem"
	out, err := render.File(&r, cfg, m)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func renderEntries() []core.Render {
	return []core.Render{{Name: core.Nginx}, {Name: core.HAProxy}, {Name: core.HAProxy, Socket: "/sock"},
		{Name: "other", TemplateFile: "t", Template: "{{.Thumbprint}}{{range .Listeners}}{{range .Certificates}} {{.Cert}} {{.Names}}{{end}}{{end}}"}}
}

func withLists(out *render.Output) string { return fmt.Sprintf("%s%s", out.Text, out.Lists) }

func TestListenerHasThePlaceholderUntilItsFirstCertificate(t *testing.T) {
	for _, r := range renderEntries() {
		if text := withLists(withACME(t, r, render.Machine{})); !strings.Contains(text, "placeholder.pem") || strings.Contains(text, "acme-challenge") {
			t.Errorf("%s without an ACME account: want the placeholder certificate and no challenge rule, got:\n%s", r.Name, text)
		}
		certs := map[string][]render.AutomaticCertificate{"web": {{Name: "a.test", File: "/state/a.test.pem"}}}
		text := withLists(withACME(t, r, render.Machine{Automatic: render.Automatic{Certificates: certs, Thumbprint: "-thumb_"}}))
		if strings.Contains(text, "placeholder.pem") || !strings.Contains(text, "/state/a.test.pem") || !strings.Contains(text, "-thumb_") {
			t.Errorf("%s with a certificate: want its file and the account's thumbprint, and no placeholder, got:\n%s", r.Name, text)
		}
	}
}

func TestAutomaticCertificateThatCannotBeRenderedIsOmittedAlone(t *testing.T) {
	certs := []render.AutomaticCertificate{{Name: "long.test", File: "/" + strings.Repeat("x", 300)}}
	for i := range 10_000 {
		certs = append(certs, render.AutomaticCertificate{Name: fmt.Sprintf("n%d.test", i), File: fmt.Sprintf("/state/n%d.pem", i)})
	}
	for _, r := range renderEntries() {
		out := withACME(t, r, render.Machine{Automatic: render.Automatic{Certificates: map[string][]render.AutomaticCertificate{"web": certs}}})
		if !strings.Contains(fmt.Sprint(out.Notes), "certificate for long.test cannot be rendered") || !strings.Contains(withLists(out), "/state/n9999.pem") {
			t.Errorf("%s: notes %q; want a note on long.test, and the other certificates in the file", r.Name, out.Notes)
		}
		if r.Name == core.HAProxy && strings.Contains(string(out.Text), "/state/n0.pem") {
			t.Error("the certificates are on HAProxy's bind line, which is limited to 64 words")
		}
	}
}

func TestMarkChangesWithTheCertificates(t *testing.T) {
	for _, r := range renderEntries() {
		if withACME(t, r, render.Machine{TLSVersion: "1"}).Mark == withACME(t, r, render.Machine{TLSVersion: "2"}).Mark {
			t.Errorf("%s: the mark is the same for two versions of the certificates, so they would not be reloaded", r.Name)
		}
	}
}
