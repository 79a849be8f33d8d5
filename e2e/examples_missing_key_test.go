package e2e

import (
	"strings"
	"testing"
)

func TestDevicesExampleRefusesACallWithoutAnOrganisation(t *testing.T) {
	t.Parallel()
	dir := files(t.TempDir())
	for body, refused := range map[string]bool{`{"params": {"org": "acme"}}`: false, `{"params": ["acme"]}`: true} {
		file := dir.write(t, "body.json", []byte(body))
		out, errs, _ := command(t, patience, "../examples", roostBinary(t), "explain", "-c", "devices.yaml", "--body", file, "http://example.com:8080/rpc")
		if strings.Contains(out, "400") != refused || !strings.Contains(out, "rpc") {
			t.Errorf("roost explain for the body %s: want the route rpc, and a 400: %t\n%s%s", body, refused, out, errs)
		}
	}
}
