package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"roost/internal/testkit/porttest"
)

// These tests build the image with its make target, unpack it with the independent tools skopeo and umoci, and run it with runc.

func TestImageRunsWithDocumentedCommands(t *testing.T) {
	if runtime.GOOS != "linux" || os.Geteuid() != 0 {
		missing(t, "running containers needs root on Linux")
	}
	for _, name := range []string{"make", "skopeo", "umoci", "runc"} {
		program(t, name)
	}
	im := makeImage(t)

	t.Run("roost", func(t *testing.T) {
		node := newNode(t, echo("n1"))
		addr := porttest.Free(t)
		admin := porttest.Free(t)
		c := im.start(t, "roost", "serve", "--listen", addr, "--nodes", "n1="+node+",n2=127.0.0.1:1", "--admin", admin)
		c.listens(t, addr)
		if resp, text := get(t, newClient(t, false), "http://"+addr+"/r/app/hello"); resp.Header.Get("Node") != "n1" || text != "/r/app/hello" {
			t.Errorf("GET /r/app/hello: node %q, body %q; want n1 and the path echoed", resp.Header.Get("Node"), text)
		}
		if out, errs, code := c.exec(t, "roost", "status"); code != 0 || !strings.Contains(out, node) {
			t.Errorf("roost status in the container: exit code %d, want 0 and node %s listed\n%s%s", code, node, out, errs)
		}
		c.signal(t, syscall.SIGTERM)
		if code := c.wait(t, patience); code != 0 {
			t.Errorf("exit code after SIGTERM = %d, want 0", code)
		}
		for _, name := range []string{"roost.db", "admin.token"} {
			if _, err := os.Stat(filepath.Join(c.root, "var/lib/roost", name)); err != nil {
				t.Errorf("%s is missing from the container's state directory: %v", name, err)
			}
		}
	})
	t.Run("trusted CAs", func(t *testing.T) { testImageTrustStore(t, im) })
	t.Run("as a pod", func(t *testing.T) { testTheImageAsAPod(t, im) })
	t.Run("version", func(t *testing.T) {
		c := im.start(t, "roost", "version")
		if code := c.wait(t, patience); code != 0 || !strings.HasPrefix(c.stdout.tail(1), "roost ") {
			t.Errorf("roost version: exit code %d, output %q; want 0 and \"roost VERSION\"", code, c.stdout.tail(5))
		}
	})
	t.Run("fnlb", func(t *testing.T) {
		mux := http.NewServeMux()
		mux.HandleFunc("/version", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, `{"version":"0.3.749"}`) })
		mux.Handle("/", echo("fn"))
		a, b := newNode(t, mux), newNode(t, mux)
		addr := porttest.Free(t)
		c := im.start(t, "fnlb", "--nodes", a+","+b, "--listen", addr, "--mgmt-listen", addr)
		c.listens(t, addr)
		client := newClient(t, false)
		if resp, text := get(t, client, "http://"+addr+"/r/app/hello"); resp.Header.Get("Node") != "fn" || text != "/r/app/hello" {
			t.Errorf("GET /r/app/hello: node %q, body %q; want fn and the path echoed", resp.Header.Get("Node"), text)
		}
		if _, text := get(t, client, "http://"+addr+"/1/lb/nodes"); !strings.Contains(text, a) || !strings.Contains(text, b) {
			t.Errorf("GET /1/lb/nodes = %q, want both %s and %s", text, a, b)
		}
		c.signal(t, syscall.SIGTERM)
		if code := c.wait(t, patience); code != 0 {
			t.Errorf("exit code after SIGTERM = %d, want 0", code)
		}
	})
}

// makeImage builds the image for this machine's architecture.
func makeImage(t *testing.T) madeImage {
	t.Helper()
	dir := t.TempDir()
	out, errs, code := command(t, buildTime, "..", "env", online("make", "image", "BIN="+dir, "IMAGE_ARCH="+runtime.GOARCH)...)
	if code != 0 {
		t.Fatalf("make image: exit code %d, want 0\n%s%s", code, out, errs)
	}
	im := madeImage{file: filepath.Join(dir, "roost-image.tar")}
	bin := filepath.Join(dir, "roost-linux-"+runtime.GOARCH)
	text, _, _ := command(t, patience, "", bin, "version")
	im.version, _, _ = strings.Cut(strings.Fields(text)[1], "+")
	return im
}
