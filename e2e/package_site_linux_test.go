package e2e

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"roost/e2e/releasetest"
)

// packageVersion is the version of the package under test.
const packageVersion = "v1.2.3"

// buildDeb builds the package of the working tree, as a release does.
func buildDeb(t *testing.T) string {
	source := checkout(t)
	tag(t, source, packageVersion)
	mustRun(t, source, "env", online("go", "run", "-C", "packaging/release", ".", "-source", "../..", "-only", "packages", "-trial", "-native")...)
	return fmt.Sprintf("%s/bin/release/roost_%s_%s.deb", source, packageVersion[1:], runtime.GOARCH)
}

// releasedDeb returns a package with the binary, units and scripts of the latest release, and the other files of deb. The release's
// own tool would compile for four platforms.
func releasedDeb(t *testing.T, deb string) string {
	dir := t.TempDir()
	mustRun(t, dir, "sh", "-ec", `
dpkg-deb --raw-extract "$0" tree
cd tree
cp "$1" usr/bin/roost
cp "$2"/systemd/*.service usr/lib/systemd/system/
cp "$2"/linux/logrotate.conf etc/logrotate.d/roost
for when in pre post; do
	cp "$2"/linux/${when}install.sh DEBIAN/${when}inst
	cp "$2"/linux/${when}remove.sh DEBIAN/${when}rm
done
chmod 644 etc/roost/roost.yaml # its group does not exist here
rm DEBIAN/md5sums
sed -i 's/^Version: .*/Version: 1.0.0/' DEBIAN/control
dpkg-deb -Znone --build . ../old.deb`, deb, releasedBinary(t), filepath.Join(releasetest.Source(t), "packaging"))
	return dir + "/old.deb"
}

// packageSite is a guest with the package installed, and a node.
type packageSite struct {
	*guest
	client  *http.Client
	arrived chan chan struct{} // a request for /held, which ends when its channel is closed
}

const (
	packageConfig = "/etc/roost/roost.yaml"
	// installPackage keeps the edited configuration.
	installPackage = "dpkg --install --force-confold /roost.deb"
)

// newPackageSite installs deb, and configures HTTP on port 8080, TCP on 7000 and TLS on 443. shared is as for bootDebian.
func newPackageSite(t *testing.T, debian, deb string, shared ...string) *packageSite {
	s := &packageSite{guest: bootDebian(t, debian, shared...), arrived: make(chan chan struct{}, 1)}
	s.client = &http.Client{Transport: &http.Transport{DialContext: s.dial, DisableKeepAlives: true}}
	serveNode(t, s.listen(t, 9001), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/held" {
			release := make(chan struct{})
			s.arrived <- release
			select {
			case <-release:
			case <-r.Context().Done():
			}
		}
		echo("n1").ServeHTTP(w, r)
	}))
	s.write(t, "/roost.deb", readText(t, deb))
	s.sh(t, installPackage)
	p := newCA(t).issue(t, 2, "localhost")
	s.write(t, "/etc/roost/cert.pem", readText(t, p.cert))
	s.write(t, "/etc/roost/key.pem", readText(t, p.key))
	s.configure(t, "", "")
	s.sh(t, "systemctl reload roost")
	return s
}

// configure writes the configuration, with a further listener and further settings.
func (s *packageSite) configure(t *testing.T, listener, settings string) {
	s.write(t, packageConfig, fmt.Sprintf(`
listeners:
  web: { address: ":8080" }
  tcp: { address: ":7000", protocol: tcp }
  tls: { address: ":443", tls: { certificates: [ { cert: cert.pem, key: key.pem } ] } }
  %s
routes: [ { match: { listener: [ web, tcp, tls ] }, key: client_ip, pool: app } ]
pools: { app: { keeps: sessions, nodes: [ "%s:9001" ] } }
%s
`, listener, s.ip, settings))
}

func (s *packageSite) wantServed(t *testing.T, port int) {
	t.Helper()
	get(t, s.client, fmt.Sprintf("http://%s:%d/", s.ip, port))
}

// underTraffic checks that no request fails while f runs.
func (s *packageSite) underTraffic(t *testing.T, f func()) {
	t.Helper()
	l := startLoad(t, 30, func(ctx context.Context, c *call) { exchange(ctx, s.client, "http://"+s.ip+":8080/", nil, c) })
	l.begun(t, 10)
	f()
	l.begun(t, 10)
	wantNoFailure(t, l.finish(t))
}

// hold starts a request on a port. finish lets it end, and checks its response.
func (s *packageSite) hold(t *testing.T, port int) (finish func()) {
	t.Helper()
	conn, err := s.dial(t.Context(), "tcp", fmt.Sprintf("%s:%d", s.ip, port))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	fmt.Fprint(conn, "GET /held HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n")
	var release chan struct{}
	select {
	case release = <-s.arrived:
	case <-time.After(patience):
		t.Fatal("the request did not reach the node")
	}
	return func() {
		t.Helper()
		defer conn.Close()
		close(release)
		conn.SetDeadline(time.Now().Add(patience))
		if res, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || res.StatusCode != http.StatusOK {
			t.Errorf("the request that was in flight got %v, %v; want status 200", res, err)
		}
	}
}

// awaitState waits for a unit's ActiveState and Result.
func (s *packageSite) awaitState(t *testing.T, unit, want string) {
	t.Helper()
	s.await(t, fmt.Sprintf("echo $(systemctl show -P ActiveState %s) $(systemctl show -P Result %[1]s)", unit), want)
}

// override sets options of a unit's service.
func (s *packageSite) override(t *testing.T, unit, lines string) {
	s.write(t, "/etc/systemd/system/"+unit+".service.d/test.conf", "[Service]\n"+lines+"\n")
	s.sh(t, "systemctl daemon-reload")
}

// shortenDrain restarts the balancer with a drain of two seconds.
func (s *packageSite) shortenDrain(t *testing.T) {
	s.override(t, "roost", "ExecStart=\nExecStart=/usr/bin/roost serve --drain 2s -c "+packageConfig)
	s.sh(t, "systemctl restart roost")
}
