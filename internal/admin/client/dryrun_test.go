package client_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"roost/internal/admin/client"
	"roost/internal/core"
)

func TestADryRunNeverBecomesAChange(t *testing.T) {
	older := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { // it answers as release 2c95dba does
		if !r.URL.Query().Has("dry_run") {
			t.Errorf("%s %s is carried out", r.Method, r.URL)
		}
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusUnprocessableEntity)
		io.WriteString(w, `{"status":422,"detail":"query.dry_run: unknown query parameter","code":"invalid"}`)
	})
	c := at(t, client.Options{Sockets: []string{socket(t, older)}}).DryRun()
	for _, name := range []string{"a", "a?b", "a#b", "a&b"} {
		_, unpin := c.RemovePin(t.Context(), "fn", name)
		_, undrain := c.Undrain(t.Context(), "fn", core.NodeID(name))
		for _, err := range []error{unpin, undrain} {
			if err == nil || !strings.Contains(err.Error(), "too old") {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
	if _, err := c.Rebalance(t.Context(), "fn", "start"); err == nil {
		t.Error("a call without a dry run was not refused")
	}
}
