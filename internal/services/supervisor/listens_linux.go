package supervisor

import (
	"fmt"
	"os"
	"strings"
)

// listens reports whether any process on this host listens on a TCP port.
func listens(port uint16) bool {
	local := fmt.Sprintf(":%04X", port)
	for _, file := range []string{"/proc/net/tcp", "/proc/net/tcp6"} {
		text, _ := os.ReadFile(file)
		for line := range strings.Lines(string(text)) {
			f := strings.Fields(line) // number, local, remote, state
			if len(f) > 3 && strings.HasSuffix(f[1], local) && f[3] == "0A" {
				return true
			}
		}
	}
	return false
}
