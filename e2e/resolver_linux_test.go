package e2e

import (
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/miekg/dns"

	"roost/internal/testkit/porttest"
)

// startResolver runs a name server that resolves every name to 127.0.0.1 until failing is set. It
// returns the path of a resolv.conf that names the server.
func startResolver(t *testing.T, failing *atomic.Bool) string {
	const ip = "127.0.53.1"
	conn, err := net.ListenPacket("udp", ip+":53")
	if err != nil {
		t.Fatal(err)
	}
	server := &dns.Server{PacketConn: conn, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		reply := new(dns.Msg).SetReply(query)
		reply.Authoritative = true
		if failing.Load() {
			reply.Rcode = dns.RcodeServerFailure
		} else if q := query.Question[0]; q.Qtype == dns.TypeA {
			reply.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.IPv4(127, 0, 0, 1)}}
		}
		w.WriteMsg(reply)
	})}
	var serving sync.WaitGroup
	serving.Go(func() { server.ActivateAndServe() })
	t.Cleanup(func() {
		conn.Close()
		serving.Wait()
	})
	return files(t.TempDir()).write(t, "resolv.conf", []byte("nameserver "+ip+"\n"))
}

// breakResolver returns a balancer whose resolver has failed after the first health check. Its first
// request must succeed with the address that the check has resolved.
func breakResolver(t *testing.T) *balancer {
	if os.Geteuid() != 0 {
		missing(t, "a private resolv.conf needs root")
	}
	var failing atomic.Bool
	admin := porttest.Free(t)
	node := strings.Replace(echoes(t, 1)[0], "127.0.0.1", "n1.test", 1)
	cmd := exec.Command(program(t, "unshare"), "-m", "sh", "-c", `mount --bind "$0" /etc/resolv.conf && exec "$@"`, startResolver(t, &failing),
		roostBinary(t), "serve", "--admin", admin, "--listen", "127.0.0.1:0", "--nodes", nodeList(node))
	b := launchCommand(t, cmd, shortDir(t), admin)
	b.serving(t, 1)
	b.awaitHealthy(t, "n1")
	failing.Store(true)
	get(t, newClient(t, false), b.url("/"))
	return b
}
