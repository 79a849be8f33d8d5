package e2e

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
)

// TestSwitchingRowsPassTheCheck checks only Roost's side of the rows. The check must not ask for a keeps that a row lacks.
func TestSwitchingRowsPassTheCheck(t *testing.T) {
	t.Parallel()
	dir := files(t.TempDir())
	for heading, routeColumn := range map[string]int{"Directives": 2, "Other settings": 2, "Caddy": 1, "Envoy": 1} {
		rows := switchingRows(t, heading)
		if len(rows) == 0 {
			t.Errorf("%s has no table below %q", switchingPage, heading)
		}
		for _, row := range rows {
			route := cmp.Or(strings.Join(row[routeColumn], ", "), "key: none")
			pools := row[routeColumn+1]
			if len(pools) == 0 || pools[0] == "keeps" { // the cell is empty, or reads "no keeps"
				pools = []string{""}
			}
			for _, pool := range pools {
				file := dir.write(t, "roost.yaml", fmt.Appendf(nil, `routes:
  - { match: { host: standby.test }, key: none, pool: standby }
  - { pool: app, %s }
pools: { app: { nodes: [ a:80, b:80 ], %s }, standby: { nodes: [ c:80 ] } }
`, route, pool))
				out, errs, code := command(t, patience, "", roostBinary(t), "check", file)
				out += errs
				if code != 0 || strings.Contains(out, "warning") || strings.Contains(out, "only by default") {
					t.Errorf("roost check for the route %q and the pool %q printed %s", route, pool, out)
				}
			}
		}
	}
}
