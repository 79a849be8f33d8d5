// Package cli implements the roost command line.
package cli

import (
	"context"
	"io"
	"os"
	"os/signal"
	"syscall"

	"roost/internal/machine/systemd"
	"roost/internal/machine/upgrade"

	"github.com/spf13/cobra"
)

// Main runs the command line and returns the exit code. args[0] is the name of the program.
func Main(args []string) int {
	if systemd.Manages() {
		if code, done := upgrade.RunIntermediate(); done {
			return code
		}
	}
	var stderr io.Writer = os.Stderr
	if systemd.IsJournal(os.Stderr) || os.Getenv(upgrade.Variable) != "" { // an upgrade gets the real stderr later
		stderr = systemd.Priorities{File: os.Stderr}
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the program at once
	return run(ctx, argsForBinaryName(args[0], args[1:]), os.Stdout, stderr)
}

// Command returns the tree of commands, for man pages and completions.
func Command() *cobra.Command { return program() }
