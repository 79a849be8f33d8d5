package e2e

import (
	"path/filepath"
	"testing"
)

func preparePostgres(t *testing.T, dir string, _ int) string {
	bins, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	if len(bins) == 0 {
		missing(t, "PostgreSQL is not installed")
	}
	runAs(t, nobody, dir, bins[0]+"/initdb --no-sync -A trust -U me data && echo 'host all all all trust' >data/pg_hba.conf")
	return bins[0] + "/postgres -D data -k DIR -p 3000 -h * -F"
}
