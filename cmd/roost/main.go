//go:build !manual

// Command roost is a load balancer that keeps what belongs together together: all traffic of a key comes home to the
// same few servers.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal is nobody's: it ends the program at once, unless a command asks for it
	code := run(ctx, calledAs(os.Args[0], os.Args[1:]), os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}
