//go:build !manual

// Command roost is a load balancer that keeps what belongs together together: all traffic of a key comes home to the
// same few servers.
package main

import (
	"os"

	"roost/internal/cli"
)

func main() { os.Exit(cli.Main(os.Args)) }
