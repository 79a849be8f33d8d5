package serve

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
	"roost/internal/traffic/engine/enginetest"
)

// certificate writes a self-signed certificate for name and its key, and returns their paths and a pool that trusts it.
func certificate(t *testing.T, name string) (cert, key string, roots *x509.CertPool) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, DNSNames: []string{name},
		IPAddresses: []net.IP{{127, 0, 0, 1}}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	cert = filepath.Join(dir, "cert.pem")
	key = filepath.Join(dir, "key.pem")
	for file, block := range map[string]*pem.Block{cert: {Type: "CERTIFICATE", Bytes: der}, key: {Type: "PRIVATE KEY", Bytes: secret}} {
		if err := os.WriteFile(file, pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	roots = x509.NewCertPool()
	roots.AppendCertsFromPEM(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	return cert, key, roots
}

func TestReloadTogglesAndChangesTLSOnTheSameSocket(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	cert, key, roots := certificate(t, "one")
	cert2, key2, roots2 := certificate(t, "two")
	addr := porttest.Free(t)
	conf := func(tls string) string {
		return fmt.Sprintf("listeners: { web: { address: %q%s } }\npools: { fn: { nodes: [ %s ] } }\n", addr, tls, node)
	}
	withTLS := func(cert, key, min string) string {
		return fmt.Sprintf(", tls: { certificates: [ { cert: %s, key: %s } ], min_version: %q }", cert, key, min)
	}
	lb := start(t, conf(""), testOptions{})
	clear := dial(t, addr)
	clear.get("/x")

	lb.write(conf(withTLS(cert, key, "1.2")))
	lb.reloaded()
	sessions := tls.NewLRUClientSessionCache(4)
	secure := func(roots *x509.CertPool, name string, version uint16) (resumed bool) {
		t.Helper()
		c, err := tls.Dial("tcp", addr, &tls.Config{RootCAs: roots, ServerName: name, ClientSessionCache: sessions, MaxVersion: version})
		if err != nil {
			t.Fatalf("handshake as %s: %v", name, err)
		}
		defer c.Close()
		fmt.Fprint(c, "GET /s HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
		if b, err := io.ReadAll(c); err != nil || !strings.HasSuffix(string(b), "n /s") {
			t.Errorf("response over TLS = %q, %v; want the body \"n /s\"", b, err)
		}
		return c.ConnectionState().DidResume
	}
	secure(roots, "one", 0)
	if l := lb.Status().Listeners[0]; !l.TLS || len(l.Certificates) != 1 || l.Certificates[0].Names[0] != "one" {
		t.Errorf("listener status = %+v, want TLS with one certificate, for \"one\"", l)
	}
	if body, _ := clear.get("/y"); body != "n /y" {
		t.Errorf("body on the plaintext connection from before the reload = %q, want \"n /y\"", body)
	}
	lb.write(conf(withTLS(cert, key, "1.3"))) // same certificate, higher minimum version
	lb.reloaded()
	if !secure(roots, "one", 0) {
		t.Error("a TLS session from before the reload was not resumed")
	}
	if _, err := tls.Dial("tcp", addr, &tls.Config{RootCAs: roots, ServerName: "one", MaxVersion: tls.VersionTLS12}); err == nil {
		t.Error("a TLS 1.2 handshake succeeded with min_version 1.3")
	}
	lb.write(conf(withTLS(cert2, key2, "1.2")))
	lb.reloaded()
	secure(roots2, "two", tls.VersionTLS12)

	lb.write(conf(withTLS(cert2, t.TempDir()+"/absent", "1.2")))
	if r := lb.Reload(t.Context(), "api", false); r.OK {
		t.Error("a reload with a missing key file succeeded, want an error")
	}
	secure(roots2, "two", 0)
	lb.write(conf(""))
	lb.reloaded()
	if body, _ := dial(t, addr).get("/z"); body != "n /z" {
		t.Errorf("body after TLS was turned off = %q, want \"n /z\"", body)
	}
	if l := lb.Status().Listeners[0]; l.TLS || l.Address != addr {
		t.Errorf("listener status = %+v, want no TLS and address %s", l, addr)
	}
}

// state returns a temporary directory whose path is short enough for a Unix socket.
func state(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "roost")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// operator is a client of the admin API, over TCP or a Unix socket.
type operator struct {
	t     *testing.T
	url   string
	token string
	http  http.Client
}

func overSocket(t *testing.T, path string) *operator {
	return &operator{t: t, url: "http://localhost", http: http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", path)
		}}}}
}

func overTCP(t *testing.T, addr, tokenFile string) *operator {
	t.Helper()
	token, err := os.ReadFile(tokenFile)
	if err != nil {
		t.Fatal(err)
	}
	return &operator{t: t, url: "http://" + addr, token: strings.TrimSpace(string(token)), http: http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}}
}

func (o *operator) do(method, path, body string, into any) int {
	o.t.Helper()
	req, err := http.NewRequestWithContext(o.t.Context(), method, o.url+path, strings.NewReader(body))
	if err != nil {
		o.t.Fatal(err)
	}
	if o.token != "" {
		req.Header.Set("Authorization", "Bearer "+o.token)
	}
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	resp, err := o.http.Do(req)
	if err != nil {
		o.t.Fatalf("%s %s: %v", method, path, err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && into != nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		o.t.Fatalf("%s %s: cannot read or decode the response (status %d, body %q): %v", method, path, resp.StatusCode, text, err)
	}
	return resp.StatusCode
}

func TestReloadThatMovesAdminListenerIsAnsweredOnOldAddress(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	dir := state(t)
	was, now := porttest.Free(t), porttest.Free(t)
	conf := func(listen, socket string) string {
		return fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ n=%s ] } }\nstate: %s\nstore: memory\nadmin: { listen: %s, socket: %s/%s }\n", node, dir, listen, dir, socket)
	}
	lb := start(t, conf(was, "a.sock"), testOptions{})
	over := overTCP(t, was, dir+"/admin.token")
	token := over.token
	var st core.Status
	if status := over.do("GET", "/api/v1/status", "", &st); status != 200 || !st.Ready || st.Store.Kind != "memory" {
		t.Fatalf("GET /api/v1/status = %d %+v, want 200, ready and a memory store", status, st)
	}
	over.token = ""
	if status := over.do("GET", "/api/v1/status", "", nil); status != http.StatusUnauthorized {
		t.Errorf("GET /api/v1/status without a token: status %d, want 401", status)
	}
	over.token = token

	lb.write(conf(now, "b.sock"))
	var r api.Reload
	if status := over.do("POST", "/api/v1/reload", "", &r); status != 200 || !r.OK {
		t.Fatalf("POST /api/v1/reload = %d %+v, want 200 and OK", status, r)
	}
	moved := overTCP(t, now, dir+"/admin.token")
	if status := moved.do("GET", "/api/v1/status", "", &st); status != 200 || st.Reload.By != "api" {
		t.Errorf("GET /api/v1/status at the new address: status %d, last reload %+v; want 200 and a reload by \"api\"", status, st.Reload)
	}
	refused(t, was)
	socket := overSocket(t, dir+"/b.sock")
	var k api.Key
	if status := socket.do("GET", "/api/v1/pools/fn/keys/where?key=k", "", &k); status != 200 || len(k.Homes) != 1 || k.Homes[0] != "n" {
		t.Errorf("GET keys/where over the new socket = %d %+v, want 200 and the home n", status, k)
	}
	var e api.Explanation
	if status := socket.do("POST", "/api/v1/explain", `{"url":"/x"}`, &e); status != 200 || e.Choice != "n" || !e.Live {
		t.Errorf("POST /api/v1/explain = %d %+v, want 200 and a live choice of node n", status, e)
	}
	var changed api.Changed
	if status := socket.do("PATCH", "/api/v1/pools/fn", `{"homes":1}`, &changed); status != 200 || changed.Revision != 1 {
		t.Errorf("PATCH /api/v1/pools/fn = %d %+v, want 200 and revision 1", status, changed)
	}
	if _, err := os.Stat(dir + "/a.sock"); !os.IsNotExist(err) {
		t.Errorf("Stat of the old admin socket: error %v, want the file removed", err)
	}
	if strings.Contains(lb.log.String(), token) {
		t.Error("the log contains the admin token")
	}

	// A reload replaces a deleted token file, which revokes the old token.
	os.Remove(dir + "/admin.token")
	lb.reloaded()
	if status := moved.do("GET", "/api/v1/status", "", nil); status != http.StatusUnauthorized {
		t.Errorf("GET /api/v1/status with the old token: status %d, want 401", status)
	}
	if status := overTCP(t, now, dir+"/admin.token").do("GET", "/api/v1/status", "", nil); status != 200 {
		t.Errorf("GET /api/v1/status with the new token: status %d, want 200", status)
	}
}

func TestAdminListenerSwitchesToTLSOnSameAddress(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	cert, key, roots := certificate(t, "admin")
	dir := state(t)
	addr := porttest.Free(t)
	conf := "listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ %s ] } }\nstate: %s\nstore: memory\nadmin: { listen: %s%s }\n"
	lb := start(t, fmt.Sprintf(conf, node, dir, addr, ""), testOptions{})
	lb.write(fmt.Sprintf(conf, node, dir, addr, fmt.Sprintf(", tls: { cert: %s, key: %s }", cert, key)))
	lb.reloaded()
	o := overTCP(t, addr, dir+"/admin.token")
	o.url = "https://" + addr
	o.http.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	if status := o.do("GET", "/api/v1/status", "", nil); status != 200 {
		t.Errorf("GET /api/v1/status over TLS: status %d, want 200", status)
	}
	_, port, _ := net.SplitHostPort(addr)
	lb.write(fmt.Sprintf(conf, node, dir, "\":"+port+"\"", fmt.Sprintf(", tls: { cert: %s, key: %s }", cert, key)))
	if r := lb.reloaded(); !slices.Contains(r.Changes, "admin: listen "+addr+" → :"+port) {
		t.Errorf("reload changes = %q, want the admin listener's move from %s to :%s", r.Changes, addr, port)
	}
	if status := o.do("GET", "/api/v1/status", "", nil); status != 200 {
		t.Errorf("GET /api/v1/status after the move to the wildcard address: status %d, want 200", status)
	}
}

func TestTwoBalancersCannotShareOneState(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	dir := state(t)
	conf := fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ %s ] } }\nstate: %s\nstore: memory\nadmin: { listen: off }\n", node, dir)
	lb := start(t, conf, testOptions{})
	_, err := Open(lb.load(), Options{})
	if err == nil || !strings.Contains(err.Error(), "already in use") {
		t.Errorf("Open of a second balancer = %v, want an \"already in use\" error", err)
	}
	if status := overSocket(t, dir+"/roost.sock").do("GET", "/api/v1/status", "", nil); status != 200 {
		t.Errorf("GET /api/v1/status on the first balancer: status %d, want 200", status)
	}
	if err := lb.end(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(dir + "/roost.sock"); !os.IsNotExist(err) {
		t.Errorf("Stat of the admin socket after shutdown: error %v, want the file removed", err)
	}
}

func TestNothingKeepsRunningAfterShutdown(t *testing.T) {
	node, _ := echo(t, "n")
	cert, key, _ := certificate(t, "one")
	dir := state(t)
	conf := func(address string) string {
		return fmt.Sprintf("listeners: { web: { address: %q, tls: { certificates: [ { cert: %s, key: %s } ] } }, clear: { address: \"127.0.0.1:0\" } }\n"+
			"pools: { fn: { nodes: [ %s ] } }\nlog: { access: %s/access.log }\nstate: %s\nadmin: { listen: 127.0.0.1:0 }\n", address, cert, key, node, dir, dir)
	}
	lb := start(t, conf("127.0.0.1:0"), testOptions{watches: true})
	dial(t, lb.addr("clear")).get("/x")
	tunnel := dial(t, lb.addr("clear"))
	tunnel.upgrade("/ws")
	lb.write(conf(porttest.Free(t)))
	lb.reloaded()
	lb.change(core.SetHomes{Pool: "fn", Homes: 2})
	overSocket(t, dir+"/roost.sock").do("GET", "/api/v1/status", "", nil)
	tunnel.Close()
	if err := lb.end(); err != nil {
		t.Fatal(err)
	}
	left := func() (which []string) {
		stacks := make([]byte, 1<<20)
		for _, g := range strings.Split(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
			if enginetest.IsOurs(g) && !strings.Contains(g, "testing.tRunner") {
				which = append(which, g)
			}
		}
		return which
	}
	// A goroutine may still be exiting after it has signaled completion.
	waittest.Until(t, func() string {
		if stacks := left(); len(stacks) > 0 {
			return "goroutines are still running after shutdown:\n" + strings.Join(stacks, "\n\n")
		}
		return ""
	})
}
