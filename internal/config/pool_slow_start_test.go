package config

import (
	"testing"

	"roost/internal/config/changes"
)

func TestWrittenSlowStartChangesTheClusterDigest(t *testing.T) {
	for _, keeps := range []string{"keeps: cache", "keeps: sessions"} {
		const routes = `{ key: "cookie:id" }`
		unwritten := read(t, fileWith(routes, keeps))
		written := read(t, fileWith(routes, keeps+", health: { slow_start: 10s }"))
		if unwritten.Pools[0].SlowStartWritten || !written.Pools[0].SlowStartWritten {
			t.Errorf("%s: SlowStartWritten is %v by default and %v if written", keeps, unwritten.Pools[0].SlowStartWritten, written.Pools[0].SlowStartWritten)
		}
		if changes.ClusterDigest(unwritten) == changes.ClusterDigest(written) {
			t.Errorf("%s: the default slow_start and a written 10s have one digest, although they apply to different starts", keeps)
		}
	}
}
