package probe

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	"roost/internal/core"
)

func TestMemoryValueMustBeAFraction(t *testing.T) {
	for body, want := range map[string]float64{
		`{"memory": 0.98}`: 0.98, ` {"up":true, "memory" : 5e-1 }` + "\n": 0.5, `{"memory":1.0}`: 1,
		`{"memory":1}`: 0, `{"memory":98}`: 0, `{"memory":73400320}`: 0, `{"memory":-0.5}`: 0, `{"memory":"0.9"}`: 0, `{"memory":null}`: 0,
		`{"memory":{"used":0.9}}`: 0, `{"db":{"memory":0.9}}`: 0, `{"Memory":0.9}`: 0, `{"memory":0.9`: 0, `["memory"]`: 0, "ok": 0, "": 0,
	} {
		if got := memoryOf([]byte(body)); got != want {
			t.Errorf("memoryOf(%q) = %v, want %v", body, got, want)
		}
	}
}

func TestResultCarriesReportedMemory(t *testing.T) {
	for protocol, only := range map[core.NodeProtocol]func(*http.Protocols){core.ProtocolAuto: onlyHTTP1, core.ProtocolH2C: onlyHTTP2} {
		var requests atomic.Int32
		tg := httpTarget(serveHTTP(t, nil, nil, func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"version":"1.0.0","memory":0.%d}`, requests.Add(1))
		}, only))
		tg.Settings.Protocol = protocol
		var got []float64
		p := New(Options{Report: func(r core.ProbeResult) { got = append(got, r.Memory) }})
		p.probe(t.Context(), &tg, new(Dialect))
		tg.Settings.MinVersion = "1.0.0"
		p.probe(t.Context(), &tg, new(Dialect))
		want(t, "memory in two probe results", fmt.Sprint(got), "[0.1 0.2]")
	}
}
