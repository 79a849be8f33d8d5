//go:build !manual

// Command roost is a load balancer with key affinity: it sends all traffic for a key to the same
// few servers.
package main

import (
	"os"

	"roost/internal/cli"
)

func main() { os.Exit(cli.Main(os.Args)) }
