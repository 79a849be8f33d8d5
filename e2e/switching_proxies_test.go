package e2e

import (
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// decidingPartsFrom is like decidingParts, but sends the requests of client number i with clients(i).
func decidingPartsFrom(t *testing.T, addr string, clients func(i int) *http.Client) string {
	t.Helper()
	var deciding []string
	for _, part := range []string{"host", "path", "room", "page", "tenant", "sid", "client"} {
		nodes := map[string]bool{}
		for i := 0; i < 24 && len(nodes) < 2; i++ {
			v := map[string]int{part: i}
			resp := responseVia(t, clients(v["client"]), fmt.Sprintf("http://%s/p%d?room=%d&page=%d", addr, v["path"], v["room"], v["page"]),
				"Host", fmt.Sprintf("h%d.test", v["host"]), "X-Tenant", fmt.Sprint(v["tenant"]), "Cookie", fmt.Sprint("sid=", v["sid"]),
				"X-Forwarded-For", fmt.Sprintf("10.0.%d.1", v["client"]))
			nodes[resp.Header.Get("Node")] = true
		}
		if len(nodes) > 1 {
			deciding = append(deciding, part)
		}
	}
	return strings.Join(deciding, " ")
}

// startOldProxy starts HAProxy, Caddy, Traefik or a version of nginx, and returns its address, which replaces 0.0.0.0:80 in front. An empty
// front forwards all requests to the group app, which has the directive and the servers.
func startOldProxy(t *testing.T, name, front, directive string, servers ...string) string {
	t.Helper()
	dir := t.TempDir()
	addr := porttest.Free(t)
	var conf string
	var args []string
	switch name {
	case "traefik":
		return startTraefik(t, directive, servers...)
	case "caddy":
		_, port, _ := strings.Cut(addr, ":")
		conf = fmt.Sprintf("{\nadmin off\n}\n:%s {\nbind 127.0.0.1\nreverse_proxy %s {\n%s\n}\n}\n", port, strings.Join(servers, " "), directive)
		args = []string{"run", "--adapter", "caddyfile", "--config"}
	case "haproxy":
		if front == "" {
			front = "frontend web\nbind 0.0.0.0:80\ndefault_backend app\n"
		}
		conf = "global\nmaxconn 100\ndefaults\nmode http\ntimeout connect 1m\ntimeout client 1m\ntimeout server 1m\n" + front +
			"backend app\nhash-type map-based sdbm avalanche\n" + directive + "\n"
		for i, server := range servers {
			conf += fmt.Sprintf("server n%d %s\n", i+1, server)
		}
		args = []string{"-db", "-f"}
	default:
		if front == "" {
			front = "server { listen 0.0.0.0:80; location / { proxy_pass http://app; } }"
		}
		conf = strings.Replace(nginxConf, "server { %[2]s }", "%[2]s upstream app { %[3]s; server %[4]s; }", 1)
		conf = fmt.Sprintf(conf, dir, front, directive, strings.Join(servers, "; server "))
		conf = "user nobody daemon;" + conf // Debian lacks the default group of other builds
		args = []string{"-e", "stderr", "-p", dir, "-c"}
	}
	file := files(dir).write(t, "proxy.conf", []byte(strings.ReplaceAll(conf, "0.0.0.0:80", addr)))
	cmd := exec.Command(program(t, name), append(args, file)...)
	cmd.Env = []string{"HOME=" + dir} // Caddy saves its configuration there
	start(t, cmd).listens(t, addr)
	return addr
}

// startTraefik starts Traefik with one setting of its router, middleware or service, and returns its address.
func startTraefik(t *testing.T, setting string, servers ...string) string {
	t.Helper()
	rule := "rule: PathPrefix(`/`)"
	middleware := "headers: { customRequestHeaders: { X-Via: traefik } }"
	service := ""
	switch name, _, _ := strings.Cut(setting, ":"); name {
	case "rule":
		rule = setting
	case "stripPrefix":
		middleware = setting
	default:
		service = setting
	}
	file := files(t.TempDir()).write(t, "traefik.yaml", fmt.Appendf(nil, `http:
  routers:
    app:
      %s
      middlewares: [ app ]
      service: app
    loaded: { rule: 'Path("/loaded")', priority: 100, service: noop@internal }
  middlewares: { app: { %s } }
  services:
    app:
      loadBalancer:
        servers: [ { url: "http://%s" } ]
        %s
`, rule, middleware, strings.Join(servers, `" }, { url: "http://`), service))
	addr := porttest.Free(t)
	cmd := exec.Command(program(t, "traefik"), "--global.checkNewVersion=false", "--global.sendAnonymousUsage=false",
		"--entryPoints.web.address="+addr, "--providers.file.filename="+file, "--providers.file.watch=false")
	cmd.Dir = t.TempDir()
	cmd.Env = []string{"HOME=" + cmd.Dir} // Traefik prefers a traefik.yml there to its flags
	start(t, cmd).listens(t, addr)
	client := newClient(t, false)
	waittest.For(t, "Traefik to load its routers", func() bool { // it listens before that; noop@internal responds with 418
		resp, _, err := do(client, "GET", "http://"+addr+"/loaded", nil)
		return err == nil && resp.StatusCode == http.StatusTeapot
	})
	return addr
}
