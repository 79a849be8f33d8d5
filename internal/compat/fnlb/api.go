package fnlb

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
)

//go:embed dash.html
var dash []byte

const (
	// maxBody limits the size of a request body, which names one node, and so the size of a row.
	maxBody = 4 << 10
	// maxRows limits the rows that the API adds to the table. The API is unauthenticated, so any
	// client could otherwise add nodes until placement takes too long (6 s for 4,000 nodes, and
	// four times as long for twice as many).
	maxRows = 4096
)

// Handler serves /1/lb/nodes, /1/lb/stats and /1/lb/dash as fnlb does: JSON with a trailing newline
// and no explicit Content-Type, so net/http detects text/plain. Other paths get a 404 with a
// message.
func (l *LB) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/1/lb/nodes", l.nodes)
	mux.HandleFunc("/1/lb/stats", func(w http.ResponseWriter, r *http.Request) {
		writeJSON(w, http.StatusOK, struct {
			Stats []Entry `json:"stats"` // null when there are none
		}{l.stats.takeAll(time.Now())})
	})
	mux.HandleFunc("/1/lb/dash", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		// The page connects to this server only.
		w.Header().Set("Content-Security-Policy", "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; connect-src 'self'")
		w.Write(dash)
	})
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { writeMessage(w, http.StatusNotFound, "unknown command") })
	return mux
}

func (l *LB) nodes(w http.ResponseWriter, r *http.Request) {
	switch r.Method {
	case http.MethodGet:
		writeJSON(w, http.StatusOK, struct {
			Nodes map[string]string `json:"nodes"`
		}{l.states()})
	case http.MethodPut:
		l.change(w, r, l.add, "node added")
	case http.MethodDelete:
		l.change(w, r, l.opts.Table.Remove, "node deleted")
	}
	// Other methods get an empty 200 response.
}

func (l *LB) change(w http.ResponseWriter, r *http.Request, do func(context.Context, string) error, done string) {
	var body struct {
		Node string `json:"node"`
	}
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody)).Decode(&body)
	if big := (*http.MaxBytesError)(nil); errors.As(err, &big) {
		writeMessage(w, http.StatusRequestEntityTooLarge, err.Error())
		return
	}
	if err != nil {
		writeMessage(w, http.StatusBadRequest, err.Error())
		return
	}
	// fnlb stores the empty name, and lists it as offline for good. A DELETE may still remove such a row.
	if r.Method == http.MethodPut && strings.TrimSpace(body.Node) == "" {
		writeMessage(w, http.StatusBadRequest, `the body names no node; send {"node":"HOST:PORT"}`)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), tableTimeout)
	defer cancel()
	if err := do(ctx, body.Node); err != nil {
		writeMessage(w, http.StatusInternalServerError, err.Error())
		return
	}
	// fnlb applies a change at its next poll. Apply it immediately, and fall back to the next poll
	// on failure.
	if err := l.refresh(ctx, time.Now(), true); err != nil {
		l.opts.Log.Warn("failed to apply a change of the node table; it takes effect at the next poll", "error", err)
	}
	writeMessage(w, http.StatusOK, done)
}

// add adds a node unless the table, as last read, is full.
func (l *LB) add(ctx context.Context, node string) error {
	if rows := *l.rows.Load(); len(rows) >= maxRows && !slices.Contains(rows, node) {
		return fmt.Errorf("the table has %d nodes; delete some first", len(rows))
	}
	return l.opts.Table.Add(ctx, node)
}

func writeMessage(w http.ResponseWriter, status int, msg string) {
	writeJSON(w, status, struct {
		Msg string `json:"msg"`
	}{msg})
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(v) // fails only if the client has disconnected
}
