package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"roost/internal/config"
)

func checkCommand() *cobra.Command {
	var output, flagFile string
	var effective, services bool
	cmd := &cobra.Command{
		Use:   "check [FILE]",
		Short: "Check a configuration file, and show all errors",
		Long: "Check reads a configuration as serve would, certificates included, and shows every error and warning with file, line\n" +
			"and column. Exit code 0: it is valid; 1: it has errors; 2: it cannot be read, or wrong usage.\n" +
			"With --effective it prints every setting, with defaults filled in. Without FILE or -c it reads ./roost.yaml.",
		Args: arguments(0, 1),
	}
	cmd.Flags().StringVarP(&flagFile, "config", "c", "", "configuration file, the same as FILE")
	cmd.Flags().StringVarP(&output, "output", "o", "text", "text or json")
	cmd.Flags().BoolVar(&effective, "effective", false, "print the configuration with all defaults, without secrets")
	cmd.Flags().BoolVar(&services, "services", false, "check a file of services for 'roost agent --services'")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if output != "text" && output != "json" {
			return usage("-o: %q is not a known format; use text or json", output)
		}
		if effective && output != "text" {
			return usage("--effective always prints YAML, and cannot be used with -o")
		}
		if effective && services {
			return usage("--effective applies to a balancer's configuration, and cannot be used with --services")
		}
		file, err := namedFile(flagFile, args)
		switch {
		case err != nil:
			return err
		case file != "":
		case services:
			return usage("give the file of services, as in 'roost check --services FILE'")
		case useDefaultFile(cmd, "no configuration is given"):
			file = defaultFile
		default:
			return usage("give a configuration file, as in 'roost check FILE'; without one, %s is used if it exists", defaultFile)
		}
		cfg, diags, err := config.Load(file)
		if services && err == nil {
			_, _, diags = config.LoadServices(file)
		}
		if err != nil {
			return &failure{code: exitUsage, err: err}
		}
		if !services && !diags.Failed() {
			diags = append(diags, checkTenants(cfg)...)
		}
		if output == "json" {
			if err := diags.JSON(cmd.OutOrStdout()); err != nil {
				return &failure{code: exitFail, err: fmt.Errorf("write: %w", err)}
			}
		} else {
			diags.Text(cmd.ErrOrStderr())
		}
		if diags.Failed() {
			return &failure{code: exitFail}
		}
		if effective {
			if _, err := cmd.OutOrStdout().Write(cfg.Effective); err != nil {
				return &failure{code: exitFail, err: fmt.Errorf("write: %w", err)}
			}
		} else if output == "text" {
			fmt.Fprintln(cmd.OutOrStdout(), file+": ok")
		}
		return nil
	}
	return cmd
}
