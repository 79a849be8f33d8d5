package e2e

import (
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// BenchmarkLlamaTokenReuse reports the share of prompt tokens that four llama.cpp servers find in their caches.
// Roost finds the conversation in the body, and HAProxy uses a session header. The servers queue excess requests.
func BenchmarkLlamaTokenReuse(b *testing.B) {
	b.Run("roost", func(b *testing.B) {
		measureTokenReuse(b, serve(b, "--key", "conversation", "--nodes", nodeList(llamaServers(b)...)).addr)
	})
	haproxy := func(name, rules string) {
		rules += "\noption http-server-close" // with reused connections to llama.cpp, a few POSTs fail
		b.Run("haproxy-"+name, func(b *testing.B) { measureTokenReuse(b, serveHAProxy(b, rules, llamaServers(b))) })
	}
	for _, factor := range []int{125, 200} {
		haproxy(fmt.Sprint(factor), consistentHash("hdr(X-Session-ID)", factor))
	}
	haproxy("unbounded", consistentHash("hdr(X-Session-ID)", 0))
	haproxy("stick-table", "balance leastconn\nstick-table type string size 1k\nstick on req.hdr(X-Session-ID)")
	haproxy("leastconn", "balance leastconn")
}

// llamaServers starts four servers with four slots each, and waits until they have loaded the model.
func llamaServers(t testing.TB) (addrs []string) {
	client := newClient(t, false)
	for range 4 {
		addr := startLlamaServer(t, "small").addr
		waittest.For(t, "the model is loaded", func() bool { return statusOf(t, client, "http://"+addr+"/health") == http.StatusOK })
		addrs = append(addrs, addr)
	}
	return addrs
}

// measureTokenReuse holds concurrent conversations, with a random pause before each turn.
func measureTokenReuse(b *testing.B, addr string) {
	const (
		users = 16
		turns = 6
	)
	client := newClient(b, false)
	var cached, prompted atomic.Int64
	var running sync.WaitGroup
	for range users {
		running.Go(func() {
			session := rand.Text()
			messages := []chatMessage{{"user", strings.Repeat(session, 12)}}
			for range turns {
				time.Sleep(mathrand.N(200 * time.Millisecond))
				reply, err := streamChat(client, "http://"+addr+"/v1/chat/completions", session, "small", messages)
				if err != nil {
					b.Error(err)
					return
				}
				cached.Add(int64(reply.cachedTokens))
				prompted.Add(int64(reply.promptTokens))
				messages = append(messages, chatMessage{"assistant", reply.text}, chatMessage{"user", "more"})
			}
		})
	}
	running.Wait()
	b.ReportMetric(100*float64(cached.Load())/float64(prompted.Load()), "reused-%")
	b.ReportMetric(0, "ns/op")
}
