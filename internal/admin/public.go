package admin

import (
	"net/http"
	"time"
)

// publicHandler serves only the endpoints for remote probes and scrapers. It has its own mux, so
// new API routes are never exposed here.
func (s *Server) publicHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", s.healthz)
	mux.HandleFunc("GET /readyz", s.writeReady)
	mux.HandleFunc("GET /metrics", s.metricsHandler())
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeTimeout))
		h := w.Header()
		h.Set("Cache-Control", "no-store")
		h.Set("Connection", "close") // idle connections must not block probes
		h.Set("X-Content-Type-Options", "nosniff")
		mux.ServeHTTP(w, r)
	})
}
