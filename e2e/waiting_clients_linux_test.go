package e2e

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

// Real kernels hide the FIN of a large upload behind its body, and discard that body at a probe.
func TestUploadThatIsAbandonedDuringAHoldNeverRuns(t *testing.T) {
	t.Parallel()
	for _, secure := range []bool{false, true} {
		t.Run(fmt.Sprint("TLS ", secure), func(t *testing.T) {
			t.Parallel()
			var stored sync.Map
			node := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if n, err := io.Copy(io.Discard, r.Body); err == nil {
					stored.Store(r.URL.Path, n)
				}
			}))
			m := newMembers(t, "sqlite", "a="+node)[0]
			m.gossip = ""
			m.config = strings.Replace(memberConfig, "health: { probe: /healthz }", "keeps: data\n    tenants: tenants.csv", 1)
			if secure {
				c := newCA(t).issue(t, 2, "store.test")
				m.config = strings.Replace(m.config, "debug_header: true", fmt.Sprintf("tls: { certificates: [ { cert: %q, key: %q } ] }", c.cert, c.key), 1)
			}
			m.more = `routes: [ { key: "path[0]" } ]`
			m.addLines(t, "acme,a\nacme,held\n")
			boot(t, m)

			clients := map[string]*heldUpload{}
			for _, size := range []int{1000, 200_000, 1_000_000} {
				for _, end := range []string{"closes", "half-closes", "stays"} {
					path := fmt.Sprintf("/acme/%d/%s", size, end)
					clients[path] = startHeldUpload(t, m.web, secure, path, size)
				}
			}
			time.Sleep(2 * time.Second) // the clients' patience
			for path, c := range clients {
				switch {
				case strings.HasSuffix(path, "/closes"):
					c.socket.Close()
				case strings.HasSuffix(path, "/half-closes"):
					go c.halfClose()
				}
			}
			m.addLines(t, "acme,a\n")

			for path, c := range clients {
				if strings.HasSuffix(path, "/closes") {
					continue
				}
				if resp, err := http.ReadResponse(bufio.NewReader(c.conn), nil); err != nil || resp.StatusCode != http.StatusOK {
					t.Errorf("PUT %s: response %+v, error %v; want status 200", path, resp, err)
				}
			}
			m.addLines(t, "acme,held\n")
			m.must(t, "keys", "wait-held", "acme") // no request is still on its way
			for path := range clients {
				_, isStored := stored.Load(path)
				if want := !strings.HasSuffix(path, "/closes"); isStored != want {
					t.Errorf("the node has stored %s: %t, want %t", path, isStored, want)
				}
			}
		})
	}
}

type heldUpload struct {
	socket  *net.TCPConn
	conn    net.Conn
	written chan struct{}
}

func startHeldUpload(t *testing.T, address string, secure bool, path string, size int) *heldUpload {
	c, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(patience))
	u := &heldUpload{socket: c.(*net.TCPConn), conn: c, written: make(chan struct{})}
	if secure {
		u.conn = tls.Client(c, &tls.Config{InsecureSkipVerify: true})
	}
	if _, err := fmt.Fprintf(u.conn, "PUT %s HTTP/1.1\r\nHost: store.test\r\nContent-Length: %d\r\n\r\n", path, size); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(u.written)
		u.conn.Write(make([]byte, size)) // a failure shows in the response
	}()
	return u
}

func (u *heldUpload) halfClose() {
	<-u.written
	u.socket.CloseWrite()
}
