package cli

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"roost/internal/compat/fnlb"
)

// argsForBinaryName prepends the command fnlb or scrimplb to args if the binary has that name.
func argsForBinaryName(name string, args []string) []string {
	name = strings.TrimSuffix(filepath.Base(name), ".exe")
	if (name == "fnlb" || name == "scrimplb") && (len(args) == 0 || args[0] != name) {
		return append([]string{name}, args...)
	}
	return args
}

func fnlbCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "fnlb [flags]",
		Short: "Balance fn servers, with fnlb's flags and API",
		Long: "Fnlb replaces fnproject's load balancer, with the same flags, /1/lb/nodes, /1/lb/stats, /1/lb/dash and table of nodes.\n" +
			"The binary does the same when it is named fnlb.",
		DisableFlagParsing: true, // parsed by package flag, with single dashes
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := fnlb.Parse(args, os.Getenv, cmd.OutOrStdout())
			if errors.Is(err, flag.ErrHelp) {
				return nil
			}
			if err != nil {
				return usage("fnlb: %w; 'fnlb -h' lists the flags", err)
			}
			if err := fnlb.Run(cmd.Context(), &f, version(), cmd.ErrOrStderr()); err != nil {
				return &failure{code: exitFail, err: fmt.Errorf("fnlb: %w", err)}
			}
			return nil
		},
	}
}
