package admin

import (
	"net/http"
	"time"
)

// publicHandler serves what probes and scrapers on other machines ask for, and nothing else. It shares no routes with the API, so a
// route that is added there never appears here.
func (s *Server) publicHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", s.healthz)
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) { s.writeReady(w) })
	mux.HandleFunc("GET /metrics", s.metricsHandler())
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeTimeout))
		h := w.Header()
		h.Set("Cache-Control", "no-store")
		h.Set("Connection", "close") // idle connections must not keep a probe out
		h.Set("X-Content-Type-Options", "nosniff")
		mux.ServeHTTP(w, r)
	})
}
