package cli

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"roost/internal/machine/systemd"
	"roost/internal/services"
)

// leftoverTime is how long a process that is no service may take to exit after SIGTERM. It is systemd's default.
const leftoverTime = 90 * time.Second

// afterStopCommand returns the hidden command that the systemd units run after their main process has exited. systemd
// could only signal all remaining processes at once. The command finds them through its own unit, so a copy of a unit
// never stops the processes of the original.
func afterStopCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "after-stop [STATE]",
		Short:  "Stop the processes that are left in a systemd unit",
		Hidden: true,
		Args:   cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, dirs []string) error {
			unit, err := systemd.Stopped()
			if err != nil {
				return usage("after-stop: %w", err)
			}
			var postponing sync.WaitGroup
			defer postponing.Wait()
			ctx, cancel := context.WithCancel(context.Background())
			defer cancel()
			postponing.Go(func() { systemd.PostponeUntil(ctx) })
			left := unit.Leftovers()
			dirs = slices.Concat(supervisorDirs(left), dirs, filepath.SplitList(os.Getenv("STATE_DIRECTORY")))
			var errs []error
			for _, dir := range slices.Compact(dirs) {
				// roost.service shares the directory with roost-services.service. Orphans belong to the unit that has processes.
				errs = append(errs, services.EndAbandoned(dir, len(left) > 0))
			}
			if err := errors.Join(append(errs, unit.EndLeftovers(leftoverTime))...); err != nil {
				return &failure{code: exitFail, err: err}
			}
			return nil
		},
	}
}

// supervisorDirs returns the directories of the supervisors' sockets, which the setting "state" may have moved.
func supervisorDirs(all []systemd.Process) (dirs []string) {
	for _, p := range all {
		if len(p.Args) > 3 && p.Args[1] == "supervise" && p.Args[2] == "--socket" {
			dirs = append(dirs, filepath.Dir(p.Args[3]))
		}
	}
	return dirs
}
