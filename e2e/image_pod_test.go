package e2e

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/crypto/x509roots/fallback/bundle"

	"roost/internal/format/pki/pkitest"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

func newTLSNode(t *testing.T, cert tls.Certificate) string {
	ln := listenOn(t, "127.0.0.1:0")
	serveNode(t, tls.NewListener(ln, &tls.Config{Certificates: []tls.Certificate{cert}}), echo("secure"))
	return ln.Addr().String()
}

func testImageTrustStore(t *testing.T, im madeImage) {
	ca := pkitest.New(t, "private")
	leaf := ca.Issue(t, nil, "127.0.0.1")
	node := newTLSNode(t, leaf.Pair)
	ask := func(more, authorities string) (*container, int) {
		addr := porttest.Free(t)
		im.mounts = map[string]string{"/roost.yaml": fmt.Sprintf("listeners: { web: { address: %q } }\nadmin: off\npools: { p: { nodes: [ %q ], tls: true } }\n%s", addr, node, more)}
		if authorities != "" {
			im.mounts["/etc/ssl/certs/ca-certificates.crt"] = authorities
		}
		c := im.start(t, "roost", "serve", "-c", "/roost.yaml")
		c.listens(t, addr)
		return c, statusOf(t, newClient(t, false), "http://"+addr)
	}
	if _, status := ask("", string(ca.PEM)); status != http.StatusOK {
		t.Errorf("GET to a TLS node whose CA is in the mounted bundle: status %d, want 200", status)
	}

	// A test cannot get a certificate from a public CA. So the collector's certificate only names one as its issuer: the verification error
	// mentions that CA only if the image trusts it.
	var public *x509.Certificate
	for root := range bundle.Roots() {
		if c, err := x509.ParseCertificate(root.Certificate); err == nil && c.Subject.CommonName == "ISRG Root X1" {
			public = c
		}
	}
	claim := *leaf.Cert
	claim.AuthorityKeyId = nil
	der, err := x509.CreateCertificate(rand.Reader, &claim, &x509.Certificate{RawSubject: public.RawSubject}, claim.PublicKey, leaf.Pair.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	collector := newTLSNode(t, tls.Certificate{Certificate: [][]byte{der}, PrivateKey: leaf.Pair.PrivateKey})
	c, status := ask(`tracing: { endpoint: "https://`+collector+`", sample: 100% }`, "")
	if status != http.StatusBadGateway {
		t.Errorf("GET to a TLS node with a private CA and no mounted bundle: status %d, want 502", status)
	}
	c.stderr.await(t, 1, "a verification error that names ISRG Root X1", func(line string) bool {
		return strings.Contains(line, `candidate authority certificate \"ISRG Root X1\"`)
	})
}

func testTheImageAsAPod(t *testing.T, im madeImage) {
	manifests := readManifests(t)
	config := manifests["ConfigMap"][0].Data["roost.yaml"]
	args := manifests["StatefulSet"][0].Spec.Template.Spec.Containers[0].Args
	im.readOnly = true
	im.mounts = map[string]string{"/etc/roost/roost.yaml": config, "/etc/roost-secret/gossip.key": mustRun(t, "", roostBinary(t), "keygen")}
	check := im.start(t, "roost", "check", "/etc/roost/roost.yaml")
	if code := check.wait(t, patience); code != 0 || strings.Contains(check.stdout.tail(20)+check.stderr.tail(20), "warning") {
		t.Fatalf("roost check of the pod's configuration: exit code %d, want 0 and no warning", code)
	}

	// The container shares this machine's network, so it gets ports of its own.
	web := porttest.Free(t)
	metrics := porttest.Free(t)
	gossip := porttest.Free(t)
	im.mounts["/etc/roost/roost.yaml"] = strings.NewReplacer(":8080", web, `":9070"`, metrics+"\n  listen: "+porttest.Free(t), "join: [ roost-gossip ]", "listen: "+gossip).Replace(config)
	c := im.start(t, "roost", args...)
	c.listens(t, metrics)
	client := newClient(t, false)
	status := func(path string) int { return statusOf(t, client, "http://"+metrics+path) }
	if live, ready := status("/healthz"), status("/readyz"); live != http.StatusOK || ready != http.StatusOK {
		t.Errorf("/healthz and /readyz have status %d and %d, want 200 for both", live, ready)
	}
	if out, errs, code := c.exec(t, "roost", "status", "-q"); code != 0 {
		t.Errorf("roost status -q: exit code %d, want 0\n%s%s", code, out, errs)
	}
	c.signal(t, syscall.SIGTERM)
	waittest.Until(t, func() string {
		if status("/readyz") == http.StatusOK {
			return "/readyz still returns 200 after SIGTERM"
		}
		return ""
	})
	if live := status("/healthz"); live != http.StatusOK {
		t.Errorf("GET /healthz while draining: status %d, want 200", live)
	}
	if code := c.wait(t, patience); code != 0 {
		t.Errorf("exit code after SIGTERM = %d, want 0", code)
	}
}
