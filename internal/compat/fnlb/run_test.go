package fnlb

import "testing"

// Whoever reaches the traffic's port may write into fnlb's table.
func TestUnixSocketNodesAreRejected(t *testing.T) {
	for _, address := range []string{"unix:/run/docker.sock", " unix:/run/docker.sock", "\n\tunix:/run/docker.sock", "a=unix:/run/docker.sock"} {
		if n, err := plainNode(address); err == nil {
			t.Errorf("%q is taken for %+v", address, n)
		}
	}
	if n, err := plainNode(" 10.0.0.1:8080"); err != nil || n.Addr != "10.0.0.1:8080" {
		t.Errorf("%+v, %v", n, err)
	}
}
