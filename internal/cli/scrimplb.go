package cli

import (
	"errors"
	"flag"
	"fmt"

	"github.com/spf13/cobra"

	"roost/internal/compat/scrimplb"
)

func scrimplbCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "scrimplb [flags]",
		Short: "Keep nginx up to date, with scrimplb's files and gossip",
		Long: "Scrimplb replaces scrimplb on balancers and backends, one machine at a time. The binary does the same when it is named\n" +
			"scrimplb. Gossip is unencrypted until $ROOST_GOSSIP_KEY is set.",
		DisableFlagParsing: true, // parsed by package flag, with single dashes
		RunE: func(cmd *cobra.Command, args []string) error {
			var f scrimplb.Flags
			fs := f.FlagSet()
			switch err := fs.Parse(args); {
			case errors.Is(err, flag.ErrHelp):
				fmt.Fprintf(cmd.OutOrStdout(), "%s\n\nUsage:\n  %s\n\nFlags:\n", cmd.Long, cmd.UseLine())
				fs.SetOutput(cmd.OutOrStdout())
				fs.PrintDefaults()
				return nil
			case err != nil:
				return usage("scrimplb: %w; 'scrimplb -h' lists the flags", err)
			case fs.NArg() > 0:
				return usage("scrimplb: %q is not a flag; pass a file with -config-file, and run commands such as status with 'roost'", fs.Arg(0))
			}
			if err := scrimplb.Run(cmd.Context(), f, version(), cmd.OutOrStdout(), cmd.ErrOrStderr()); err != nil {
				return &failure{code: exitFail, err: fmt.Errorf("scrimplb: %w", err)}
			}
			return nil
		},
	}
}
