// Package cli implements the roost command line.
package cli

import (
	"context"
	"io"
	"os"
	"os/signal"
	"strconv"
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
	usageStatus := takeUsageStatus()
	if code := run(ctx, argsForBinaryName(args[0], args[1:]), os.Stdout, stderr); code != exitUsage {
		return code
	}
	return usageStatus
}

// usageStatusVariable holds an exit status that replaces exitUsage. The systemd units set it, because the Go runtime
// also exits with 2 after a panic or a fatal error, and only those should cause a restart.
const usageStatusVariable = "ROOST_USAGE_STATUS"

// takeUsageStatus returns the exit status for a usage error. Child processes do not inherit it.
func takeUsageStatus() int {
	status, err := strconv.ParseUint(os.Getenv(usageStatusVariable), 10, 8)
	os.Unsetenv(usageStatusVariable)
	if err != nil || status == exitOK {
		return exitUsage
	}
	return int(status)
}

// Command returns the tree of commands, for man pages and completions.
func Command() *cobra.Command { return program() }
