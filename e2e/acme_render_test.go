package e2e

import (
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/cluster/certs/acmetest"
	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

func TestRenderedProgramsServeAutomaticCertificates(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"nginx", "haproxy"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := startFrontProxy(t, name)
			authority := acmetest.Start(t, acmetest.Options{})
			secure := porttest.Free(t)
			authority.ValidateAt(f.addr, "")
			f.listeners = fmt.Sprintf("plain: { address: %q, redirect: https }, web: { address: %q, tls: { acme: { directory: %q, ca: %q } } }",
				f.addr, secure, authority.Directory, authority.CAFile)
			f.configure(t, "routes: [ { match: { host: [ a.test, b.test ] }, allow: 192.0.2.0/24 } ]\n"+onlyNode, nodeWithBody(t, "a"))
			await := func(host string, old *x509.Certificate) (cert *x509.Certificate) {
				t.Helper()
				waittest.Within(t, promptly, func() string {
					var err error
					if cert, err = authority.Handshake(secure, host); err != nil || cert.Equal(old) {
						return fmt.Sprintf("TLS handshake for %s: error %v, want success with a new certificate", host, err)
					}
					return ""
				})
				return cert
			}
			first := await("a.test", nil)
			await("b.test", nil)
			f.must(t, "certs", "renew", "A.test")
			await("a.test", first)
			if s := f.await(t, core.RenderInForce, ""); s.Failures > 0 || authority.Orders() != 3 {
				t.Errorf("%d certificate orders and render status %+v, want 3 orders and no failures", authority.Orders(), s)
			}

			var listed api.Certificates
			if err := json.Unmarshal([]byte(f.must(t, "certs", "-o", "json")), &listed); err != nil || len(listed.ACME.Certificates) != 2 {
				t.Fatalf("roost certs -o json = %+v, %v; want 2 automatic certificates", listed, err)
			}
			const challenges = "/.well-known/acme-challenge/"
			if _, body := get(t, newClient(t, false), "http://"+f.addr+challenges+"a-B_9"); body != "a-B_9."+listed.ACME.Thumbprint {
				t.Errorf("response to the ACME challenge = %q, want %q", body, "a-B_9."+listed.ACME.Thumbprint)
			}
			if got := statusWithoutRedirect(t, f.addr, challenges+"%3Cb%3E"); got != 308 {
				t.Errorf("ACME challenge with a token that is not base64url: status %d, want 308", got)
			}
			if printed := f.must(t, "render", name); printed != f.text(t) {
				t.Errorf("roost render printed\n%s\nwant the content of the rendered file:\n%s", printed, f.text(t))
			}
			if lists, _ := filepath.Glob(filepath.Join(f.state, "render", "*.list")); len(lists) > 1 {
				t.Errorf("certificate lists in the state directory = %v, want at most one", lists)
			}
			if _, stderr, code := command(t, patience, f.dir, roostBinary(t), "render", name, "-c", "roost.yaml"); code != 1 || !strings.Contains(stderr, "cannot keep them up to date") {
				t.Errorf("roost render -c: exit code %d, stderr %q; want 1 and \"cannot keep them up to date\"", code, stderr)
			}
		})
	}
}

// statusWithoutRedirect returns the status of a response, without following a redirect.
func statusWithoutRedirect(t *testing.T, addr, path string) int {
	t.Helper()
	c := newClient(t, false)
	c.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return statusOf(t, c, "http://"+addr+path)
}

func TestRenewedCertificateFileReloadsRenderedPrograms(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"nginx", "haproxy"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := startFrontProxy(t, name)
			authority := newCA(t)
			p := authority.issue(t, 1, "a.test")
			if err := os.Symlink(p.key, p.cert+".key"); err != nil { // for HAProxy
				t.Fatal(err)
			}
			f.listeners = fmt.Sprintf("web: { address: %q, tls: { certificates: [ { cert: %q, key: %q } ] } }", f.addr, p.cert, p.key)
			f.configure(t, onlyNode, nodeWithBody(t, "a"))
			f.await(t, core.RenderInForce, "")
			authority.issue(t, 2, "a.test")
			waittest.Within(t, promptly, func() string {
				if got, err := serialOf(f.addr, "a.test", authority.trust()); got != "2" {
					return fmt.Sprintf("served certificate has serial %q (error %v), want 2", got, err)
				}
				return ""
			})
		})
	}
}
