package admin

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"roost/internal/admin/api"
)

func TestStopIsRefusedOverTCP(t *testing.T) {
	wantCode(t, withToken(New(options()), secret, "POST", "/api/v1/stop", ""), api.CodeSocketOnly)
}

func TestLoginLastsTwelveHoursByDefault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if got := time.Until(*logIn(t, New(options()), "{}").Expires); got != 12*time.Hour {
			t.Errorf("the login expires in %v, want 12h", got)
		}
	})
}

func TestConcurrentScrapesAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan float64)
		defer close(release)
		m := Metrics{registry: prometheus.NewRegistry()}
		m.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "slow"}, func() float64 { return <-release }))
		h := m.handler(slog.New(slog.DiscardHandler))
		for range maxScrapes {
			go h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", "/metrics", nil))
		}
		synctest.Wait()
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
		if w.Code != http.StatusServiceUnavailable {
			t.Errorf("scrape beside %d others: status %d, want 503", maxScrapes, w.Code)
		}
	})
}

// backlog is a listener whose connections are queued in memory.
type backlog chan net.Conn

func (b backlog) Accept() (net.Conn, error) {
	select {
	case c := <-b:
		return c, nil
	default:
		return nil, net.ErrClosed
	}
}

func (backlog) Close() error   { return nil }
func (backlog) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv6loopback} }

func TestConnectionsOverTheLimitStayInTheBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		ln := make(backlog, maxConns+3)
		for range cap(ln) {
			client, server := net.Pipe()
			defer client.Close()
			ln <- server
		}
		done := make(chan error)
		go func() { done <- New(options()).Serve(ctx, ln, Access{}) }()
		synctest.Wait()
		if accepted := cap(ln) - len(ln); accepted != maxConns {
			t.Errorf("accepted %d connections, want %d", accepted, maxConns)
		}
		cancel()
		<-done
	})
}
