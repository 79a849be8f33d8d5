package cli

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"roost/internal/admin/client"
	"roost/internal/config"
)

// defaultFile is the configuration of a command that has no other.
const defaultFile = "./roost.yaml"

// namedFile returns the configuration file that the value of -c or else the argument names. It
// returns "" if there is neither. args has at most one element.
func namedFile(flag string, args []string) (string, error) {
	switch {
	case len(args) == 0:
		return flag, nil
	case args[0] == "":
		return "", usage("the name of the configuration file is empty")
	case flag != "":
		return "", usage("two configuration files are given: %q with -c, and %q; give only one", flag, args[0])
	}
	file, err := config.ExpandHome(args[0])
	if err != nil {
		return "", usage("%w", err)
	}
	return file, nil
}

// useDefaultFile reports whether the command uses defaultFile, and if so prints a note with the reason.
// An empty -c, as from an unset shell variable, does not select that file.
func useDefaultFile(cmd *cobra.Command, reason string) bool {
	if cmd.Flags().Changed("config") || !isFile(defaultFile) {
		return false
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "roost: %s; using %s\n", reason, defaultFile)
	return true
}

// fallsBackToFile reports whether a command uses defaultFile after its request to a balancer has
// failed with err. It does so only if no flag or variable names a balancer, and none runs at the
// usual sockets or at that of the file.
func (o *online) fallsBackToFile(cmd *cobra.Command, err error) bool {
	isNamedByFlag := cmd.Flags().Changed("socket") || cmd.Flags().Changed("admin-url")
	isNamedByVariable := os.Getenv("ROOST_SOCKET") != "" || os.Getenv("ROOST_ADMIN") != ""
	if isNamedByFlag || isNamedByVariable || !errors.Is(err, client.ErrNotRunning) || defaultFileMayBeServed(cmd.Context()) {
		return false
	}
	return useDefaultFile(cmd, "found no running balancer")
}

// defaultFileMayBeServed reports whether a balancer may be running with defaultFile. Its pins,
// drains and added nodes are not in the file, so a result from the file alone would be wrong.
func defaultFileMayBeServed(ctx context.Context) bool {
	cfg, diags, err := config.Load(defaultFile)
	if err != nil || diags.Failed() {
		return false // the command reports these errors
	}
	if cfg.Admin.Socket == "" {
		return true
	}
	c, err := client.New(client.Options{Sockets: []string{cfg.Admin.Socket}, Version: version()})
	if err != nil {
		return true
	}
	_, err = c.Pools(ctx)
	return !errors.Is(err, client.ErrNotRunning)
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.IsDir()
}
