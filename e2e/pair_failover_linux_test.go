package e2e

import (
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// pairHAProxy keeps serving for as long after a soft stop as Roost does in examples/pair.
const pairHAProxy = `
global
  maxconn 1000
  grace 5s
defaults
  mode http
  timeout connect 2s
  timeout client 60s
  timeout server 60s
frontend ready
  bind 127.0.0.1:9070
  http-request return status 503 if { stopping } || { nbsrv(app) eq 0 }
  http-request return status 200
listen app
  bind :80
  balance hdr(X-Tenant)
  option httpchk GET /healthz
  server a 10.0.0.11:8080 check
  server b 10.0.0.12:8080 check
  server c 10.0.0.13:8080 check
`

// BenchmarkPairFailover measures for how long the floating address of examples/pair serves no new connection.
func BenchmarkPairFailover(b *testing.B) {
	for _, fault := range []string{"power", "crash", "stop"} {
		b.Run(fault, func(b *testing.B) {
			seconds := map[string]float64{}
			for b.Loop() {
				for _, balancer := range []string{"roost", "haproxy"} {
					seconds[balancer] += failoverTime(b, balancer, fault).Seconds()
				}
			}
			for balancer, sum := range seconds {
				b.ReportMetric(sum/float64(b.N), balancer+"-s")
			}
		})
	}
}

func (m *pairMachine) bootWith(balancer string) *child {
	defer m.startKeepalived()
	if balancer == "haproxy" {
		return start(m.t, m.command(program(m.t, "haproxy"), "-f", files(m.dir).write(m.t, "haproxy.cfg", []byte(pairHAProxy))))
	}
	replaceFile(m.t, m.path("roost.yaml"), readText(m.t, "../examples/pair/roost.yaml"))
	return m.startRoost()
}

// failoverTime returns the longest time between two good responses.
func failoverTime(b *testing.B, balancer, fault string) (longest time.Duration) {
	s := newSite(b)
	users := newPairUsers(b, s, 100*time.Millisecond)
	startPairNodes(b, s)
	key := gossipKey(b)
	active := newPairMachine(b, s, "lb1", "10.0.0.1/24", roostBinary(b), key)
	standby := newPairMachine(b, s, "lb2", "10.0.0.2/24", roostBinary(b), key)
	defer active.killAll()
	defer standby.killAll()
	processes := map[*pairMachine]*child{active: active.bootWith(balancer), standby: standby.bootWith(balancer)}
	waittest.For(b, "the address serves", func() bool { return users.visit(newTenant()) != nil })
	time.Sleep(2*time.Second + rand.N(time.Second)) // the fault must not be in step with keepalived's timers
	if standby.hasAddress() {
		active, standby = standby, active
	}

	servedAt := time.Now()
	switch {
	case fault == "power":
		active.losePower()
	case fault == "crash":
		processes[active].signal(b, syscall.SIGKILL)
	case balancer == "haproxy":
		processes[active].signal(b, syscall.SIGUSR1)
	default:
		processes[active].signal(b, syscall.SIGTERM)
	}
	for began := servedAt; servedAt.Sub(began) < 7*time.Second; time.Sleep(20 * time.Millisecond) {
		if users.visit(newTenant()) != nil {
			longest = max(longest, time.Since(servedAt))
			servedAt = time.Now()
		} else if time.Since(servedAt) > patience {
			b.Fatalf("%s: %s has not taken over within %v", balancer, standby.name, patience)
		}
	}
	return longest
}
