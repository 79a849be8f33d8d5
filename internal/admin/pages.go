package admin

import (
	"fmt"
	"io"
	"net/http"
)

// pageRoutes registers the routes outside the API, for browsers, probes and scrapers.
func (r *router) pageRoutes() {
	r.get("index", "/", "List the pages", page{kind: textPlain, operation: operation{page: true}}, r.index)
	r.get("ui", "/ui", "The live view as a web page; the page itself contains no data", page{kind: textHTML, operation: operation{page: true, tokenRule: tokenFree}}, uiHandler())
	r.get("healthz", "/healthz", "200 while the process is running", page{kind: textPlain, operation: operation{page: true, tokenRule: tokenFree}}, r.healthz)
	r.get("readyz", "/readyz", "200 when ready for traffic, else 503 with the reason; ?connected also fails while cut off from all nodes; ?verbose adds details; both need the token",
		page{kind: textPlain, others: []int{http.StatusServiceUnavailable}, operation: operation{page: true, tokenRule: freeWithoutQuery}}, r.readyz)
	r.get("metrics", "/metrics", "Prometheus metrics; with admin.open_metrics no token is needed", page{kind: textPlain,
		others: []int{http.StatusServiceUnavailable}, problems: []int{http.StatusNotImplemented},
		operation: operation{page: true, tokenRule: freeIfConfigured}}, r.metricsHandler())
}

func (s *Server) metricsHandler() http.HandlerFunc {
	if s.options.Metrics == nil {
		return func(w http.ResponseWriter, _ *http.Request) { notOffered().write(w) }
	}
	return s.options.Metrics.handler(s.log).ServeHTTP
}

func (s *Server) index(w http.ResponseWriter, _ *http.Request) {
	text(w, http.StatusOK)
	io.WriteString(w, `roost
/ui                   the live view, for a browser; 'roost web' prints a link
/healthz              200 while the process is running
/readyz               200 when ready, else 503 with the reason; ?verbose adds details
/readyz?connected     also 503 while this balancer is cut off from all nodes
/metrics              for Prometheus
/api/v1/status        listeners, pools and nodes as JSON
/api/v1/openapi.json  the whole API
`)
}

func (s *Server) healthz(w http.ResponseWriter, _ *http.Request) {
	text(w, http.StatusOK)
	io.WriteString(w, "ok\n")
}

func (s *Server) writeReady(w http.ResponseWriter, r *http.Request) {
	var err error
	if s.options.Ready != nil {
		err = s.options.Ready()
	}
	if err == nil && s.options.Connected != nil && r.URL.Query().Has("connected") {
		err = s.options.Connected(r.Context())
	}
	if err != nil {
		text(w, http.StatusServiceUnavailable)
		fmt.Fprintf(w, "not ready: %v\n", err)
	} else {
		text(w, http.StatusOK)
		io.WriteString(w, "ready\n")
	}
}

func (s *Server) readyz(w http.ResponseWriter, r *http.Request) {
	s.writeReady(w, r)
	if !r.URL.Query().Has("verbose") || s.options.Status == nil {
		return
	}
	st := s.options.Status()
	fmt.Fprintf(w, "version %s, config %s, snapshot %d\n", st.Version, st.Config, st.Snapshot)
	for _, p := range st.Pools {
		active := 0
		for _, n := range p.Nodes {
			if n.Effective > 0 {
				active++
			}
		}
		fmt.Fprintf(w, "pool %s: %d of %d nodes take new requests\n", p.ID, active, len(p.Nodes))
	}
}

const textPlain = "text/plain; charset=utf-8"

func text(w http.ResponseWriter, status int) {
	w.Header().Set("Content-Type", textPlain)
	w.WriteHeader(status)
}
