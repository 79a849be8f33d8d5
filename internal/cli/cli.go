// Package cli implements the roost command line.
package cli

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
)

// Main runs the command line and returns the exit code. args[0] is the name of the program.
func Main(args []string) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the program at once
	return run(ctx, argsForBinaryName(args[0], args[1:]), os.Stdout, os.Stderr)
}

// Command returns the tree of commands, for man pages and completions.
func Command() *cobra.Command { return program() }
