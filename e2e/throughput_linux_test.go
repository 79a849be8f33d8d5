package e2e

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"testing"
	"time"
)

var otherRoost = flag.String("before", "", "the absolute `path` of another roost, for BenchmarkThroughputOverALongLink")

// BenchmarkThroughputOverALongLink compares single transfers with those through another build, in interleaved rounds.
func BenchmarkThroughputOverALongLink(b *testing.B) {
	if *otherRoost == "" {
		b.Skip("SKIP: -before is not set")
	}
	for _, distant := range []string{"node", "client"} {
		for _, roundTrip := range []time.Duration{50 * time.Millisecond, 2 * time.Millisecond} {
			b.Run(fmt.Sprint(distant, "-", roundTrip), func(b *testing.B) { compareThroughput(b, distant == "node", roundTrip) })
		}
	}
}

func compareThroughput(b *testing.B, distantNode bool, roundTrip time.Duration) {
	const rounds, large, small = 5, 48 << 20, 1 << 20
	s := newSite(b, "balancer", "far")
	near := s.hosts["balancer"]
	far := s.hosts["far"]
	nearIP, farIP := s.longLink(near, far, roundTrip)
	nodeHost := near
	nodeIP := nearIP
	clientHost := far
	if distantNode {
		nodeHost = far
		nodeIP = farIP
		clientHost = near
	}
	content := make([]byte, large)
	var ln net.Listener
	nodeHost.on(func() { ln = listenOn(b, nodeIP+":9000") })
	serveNode(b, ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		size, _ := strconv.Atoi(r.URL.RawQuery)
		w.Header().Set("Content-Length", r.URL.RawQuery)
		w.Write(content[:size])
	}))
	file := files(b.TempDir()).write(b, "roost.yaml", fmt.Appendf(nil,
		"loops: 1\nadmin: off\nlisteners: { web: { address: '%s:0' } }\npools: { app: { nodes: [ '%s:9000' ] } }\n", nearIP, nodeIP))

	// Each step has a new client, and all use the same connection to the node.
	steps := []struct {
		name     string
		up, down int
		pause    time.Duration // after each 64 KiB
	}{{"download", 0, large, 0}, {"slow", 0, small, 60 * time.Millisecond}, {"after-slow", 0, large, 0}, {"upload", large, 0, 0}}
	ratios := map[string][]float64{}
	for range rounds {
		took := map[string][]time.Duration{}
		for _, bin := range []string{*otherRoost, roostBinary(b)} {
			balancer := launchCommand(b, near.command(bin, "serve", "-c", file), shortDir(b), "")
			balancer.serving(b, 1)
			for _, step := range steps {
				client := &http.Client{Transport: &http.Transport{DialContext: clientHost.dial}}
				began := time.Now()
				resp, err := client.Post(balancer.url(fmt.Sprint("/?", step.down)), "", bytes.NewReader(content[:step.up]))
				for piece := make([]byte, 64<<10); err == nil; time.Sleep(step.pause) {
					_, err = io.ReadFull(resp.Body, piece)
				}
				if err != io.EOF || resp.StatusCode != http.StatusOK {
					b.Fatalf("%s through %s: %v, %v; want a complete response", step.name, bin, resp, err)
				}
				took[step.name] = append(took[step.name], time.Since(began))
				client.CloseIdleConnections()
			}
			balancer.kill()
		}
		for name, pair := range took {
			ratios[name] = append(ratios[name], pair[0].Seconds()/pair[1].Seconds())
		}
	}
	for name, all := range ratios {
		slices.Sort(all)
		b.ReportMetric(all[rounds/2], name+"-ratio")
	}
}
