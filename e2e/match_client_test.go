package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/testkit/porttest"
)

// These clients have the addresses that the recipes in docs/guide/routes.md name.
const (
	blockedClient = "198.51.100.7"
	officeClient  = "203.0.113.9"
	otherClient   = "192.0.2.1"
)

// clientRecipe returns a configuration with the routes of the manual's recipe at index. Its listeners take
// the client's address from X-Forwarded-For, from a PROXY header, and from the connection.
func clientRecipe(t *testing.T, index int) (addresses [3]string, conf string) {
	_, section, _ := strings.Cut(readText(t, "../docs/guide/routes.md"), "## Matching clients\n")
	page := files(t.TempDir()).write(t, "maintenance.html", []byte("Back soon"))
	routes := strings.ReplaceAll(yamlBlock.FindAllStringSubmatch(section, 2)[index][1], "maintenance.html", page)
	addresses = [3]string{porttest.Free(t), porttest.Free(t), porttest.Free(t)}
	return addresses, fmt.Sprintf(`
listeners:
  forwarded: { address: %q, trusted_proxies: 127.0.0.1 }
  proxied: { address: %q, trusted_proxies: 127.0.0.1, proxy_protocol: true }
  direct: { address: %q }
pools: { app: { nodes: [ %q ] } }
%s`, addresses[0], addresses[1], addresses[2], rulesNode(t), routes)
}

// expectStatusFrom requests target for a client through both kinds of trusted proxy.
func expectStatusFrom(t *testing.T, addresses [3]string, client, target, want string) {
	t.Helper()
	for _, q := range []ruleRequest{
		{target: target, fields: "X-Forwarded-For: " + client + ":4711"},
		{target: target, fields: "X-Forwarded-For: " + officeClient + ", [::ffff:" + client + "]:4711"},
		{target: target, listener: 1, proxyFor: client, fields: "X-Forwarded-For: " + officeClient},
	} {
		if got := q.send(t, addresses); !strings.HasPrefix(got, want) {
			t.Errorf("request %+v: got %q, want status %s", q, got, want)
		}
	}
}

func TestRecipeBlocksAnAddressAndExemptsAnOffice(t *testing.T) {
	t.Parallel()
	addresses, conf := clientRecipe(t, 0)
	conf = strings.Replace(conf, "5/min", "3/h", 1) // no token returns during the test
	serveConfig(t, 3, `admin: { listen: "ADMIN" }`+conf)
	expectStatusFrom(t, addresses, blockedClient, "/", "403")
	expectStatusFrom(t, addresses, otherClient, "/login", "200")
	for _, target := range []string{"/login", "/login/", "/LOGIN", "/x/../login"} {
		expectStatusFrom(t, addresses, otherClient, target, "429")
		expectStatusFrom(t, addresses, officeClient, target, "200")
	}
	expectStatusFrom(t, addresses, otherClient, "/", "200")
}

func TestRecipeShowsMaintenancePageToOtherClients(t *testing.T) {
	t.Parallel()
	addresses, conf := clientRecipe(t, 1)
	serveConfig(t, 3, `admin: { listen: "ADMIN" }`+conf)
	checkMaintenance(t, addresses)

	t.Run("haproxy", func(t *testing.T) {
		addresses, conf := clientRecipe(t, 1)
		startRendered(t, "haproxy", addresses[0], t.TempDir(), conf)
		checkMaintenance(t, addresses)
	})
}

func checkMaintenance(t *testing.T, addresses [3]string) {
	for _, target := range []string{"/", "/a/..%2Fb"} {
		expectStatusFrom(t, addresses, officeClient, target, "200")
		expectStatusFrom(t, addresses, otherClient, target, "503")
	}
	untrusted := ruleRequest{target: "/", listener: 2, fields: "X-Forwarded-For: " + officeClient}
	if got := untrusted.send(t, addresses); !strings.HasPrefix(got, "503") {
		t.Errorf("untrusted client with the office's address in X-Forwarded-For: got %q, want status 503", got)
	}
}

func TestRenderedHAProxyBlocksAndExemptsClients(t *testing.T) {
	t.Parallel()
	addresses, conf := clientRecipe(t, 0)
	startRendered(t, "haproxy", addresses[0], t.TempDir(), strings.Replace(conf, "rate: 5/min, pool: app", "respond: 404", 1))
	expectStatusFrom(t, addresses, blockedClient, "/", "403")
	expectStatusFrom(t, addresses, otherClient, "/", "200")
	expectStatusFrom(t, addresses, officeClient, "/login", "200")
	for _, target := range []string{"/login", "//LOGIN/"} {
		expectStatusFrom(t, addresses, otherClient, target, "404")
	}
}

func TestTCPListenersMatchClients(t *testing.T) {
	t.Parallel()
	greeter := func(name string) string {
		return newNode(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, name) }))
	}
	direct := porttest.Free(t)
	proxied := porttest.Free(t)
	socket := filepath.Join(shortDir(t), "raw.sock")
	serveConfig(t, 3, fmt.Sprintf(`
admin: { listen: "ADMIN" }
listeners:
  direct: { address: %q, protocol: tcp }
  proxied: { address: %q, protocol: tcp, proxy_protocol: true, trusted_proxies: 127.0.0.1 }
  socket: { address: "unix:%s", protocol: tcp, proxy_protocol: true }
routes:
  - { match: { client: 198.51.100.7 }, respond: 403 }
  - { match: { client: [ 203.0.113.0/24, 127.0.0.1 ] }, pool: office }
  - { pool: public }
pools: { office: { nodes: [ %q ] }, public: { nodes: [ %q ] } }
`, direct, proxied, socket, greeter("office"), greeter("public")))
	from := func(client string) string { return "PROXY TCP4 " + client + " 127.0.0.1 1000 80\r\n" }
	for _, c := range []struct{ network, address, header, want string }{
		{"tcp", direct, "", "office"},
		{"tcp", proxied, from(officeClient), "office"},
		{"tcp", proxied, from(otherClient), "public"},
		{"tcp", proxied, from(blockedClient), ""},
		{"tcp", proxied, "PROXY TCP6 ::ffff:" + blockedClient + " ::1 1000 80\r\n", ""},
		{"unix", socket, from(officeClient), "office"},
		{"unix", socket, "PROXY UNKNOWN\r\n", "public"},
	} {
		conn, err := net.Dial(c.network, c.address)
		if err != nil {
			t.Fatal(err)
		}
		conn.SetDeadline(time.Now().Add(patience))
		io.WriteString(conn, c.header+"GET / HTTP/1.0\r\n\r\n")
		got, err := io.ReadAll(conn)
		if _, body, _ := strings.Cut(string(got), "\r\n\r\n"); body != c.want || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s connection with PROXY header %q: got %q, error %v; want body %q and a closed connection", c.network, c.header, got, err, c.want)
		}
		conn.Close()
	}
}
