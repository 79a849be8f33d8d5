package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/admin/problems"
	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/format/human"
)

func configCommand() *cobra.Command {
	var o online
	cmd := &cobra.Command{
		Use:   "config",
		Short: "Show the configuration in use",
		Long: "Config prints the configuration in use, with defaults filled in and secrets left out. A comment at the top shows where\n" +
			"it came from, and which settings commands have overridden. 'roost reload' reads it again.",
		Example: "  roost config show\n  roost config show > effective.yaml",
		Args:    verbs,
	}
	o.register(cmd.PersistentFlags())
	show := func(cmd *cobra.Command, c *client.Client, _ []string) error {
		conf, err := c.Config(cmd.Context())
		if err != nil {
			return err
		}
		if o.output == "json" {
			return asJSON(cmd.OutOrStdout(), conf)
		}
		s, err := c.Status(cmd.Context())
		if err != nil {
			return err
		}
		return showConfig(cmd.OutOrStdout(), conf, problems.FindOverrides(s))
	}
	cmd.RunE = o.run(show)
	cmd.AddCommand(&cobra.Command{Use: "show", Short: "Show the configuration in use", Args: arguments(0, 0), RunE: o.run(show)})
	return cmd
}

// showConfig prints the configuration, and lists the settings that commands have overridden.
func showConfig(w io.Writer, conf *api.Config, overrides []problems.Override) error {
	var b strings.Builder
	from := "from flags"
	if len(conf.Files) > 0 {
		from = "from " + strings.Join(conf.Files, ", ")
	}
	fmt.Fprintf(&b, "# configuration %s\n", clean(from))
	if conf.Reload.OK {
		fmt.Fprintf(&b, "# loaded at %s, triggered by %s\n", conf.Reload.At.UTC().Format("2006-01-02T15:04:05Z"), conf.Reload.By)
	} else {
		fmt.Fprintf(&b, "# the reload triggered by %s at %s failed; this is the previous configuration:\n", conf.Reload.By, conf.Reload.At.UTC().Format("2006-01-02T15:04:05Z"))
		for i := range conf.Reload.Errors {
			fmt.Fprintf(&b, "#   %s\n", clean(human.Mistake(&conf.Reload.Errors[i])))
		}
	}
	if len(overrides) > 0 {
		b.WriteString("# overridden by commands ('roost status' shows how to undo that):\n")
	}
	for i := range overrides {
		fmt.Fprintf(&b, "#   %s\n", overrides[i].What)
	}
	b.WriteString(conf.YAML)
	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	return nil
}

func reloadCommand() *cobra.Command {
	var o online
	var dry, remap bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "reload",
		Short: "Read the configuration again, without dropping a connection",
		Long: "Reload makes the balancer read its configuration again, and shows what changed. It returns once the change is applied.\n" +
			"If the configuration has errors, nothing changes: they are shown as by 'roost check', and the exit code is 1.\n" +
			"It also waits for a changed service that overlaps or has several instances. If it fails, the exit code is 1, and after\n" +
			"--timeout it is 3. If versions overlap, the previous one then keeps serving.\n" +
			"A balancer that was started with flags rereads the files that they name, such as certificates.\n" +
			"A change that gives tenants, sessions or rooms other nodes is an error, unless you add --remap. Either way,\n" +
			"their share is shown. 'roost keys compare' lists them.",
		Example: "  roost reload --dry-run\n  roost reload",
		Args:    arguments(0, 0),
	}
	o.register(cmd.Flags())
	cmd.Flags().BoolVar(&dry, "dry-run", false, "only show what would change")
	cmd.Flags().BoolVar(&remap, "remap", false, "accept that tenants, sessions or rooms get other nodes; their data is not copied")
	cmd.Flags().DurationVar(&timeout, "timeout", defaultServiceWait, "how long to wait for the new versions of services")
	cmd.RunE = o.run(func(cmd *cobra.Command, c *client.Client, _ []string) error {
		reload := c.Reload
		if remap {
			reload = c.Remap
		}
		r, err := reload(cmd.Context(), dry)
		var p *client.Problem
		if errors.As(err, &p) && len(p.Problem.Errors) > 0 {
			r = &api.Reload{Errors: p.Problem.Errors}
			err = nil
		}
		if err != nil {
			return err
		}
		if o.output == "json" {
			err = asJSON(cmd.OutOrStdout(), r)
		} else {
			err = showReload(cmd.OutOrStdout(), cmd.ErrOrStderr(), r, dry)
		}
		if err == nil && !r.OK {
			return &failure{code: exitFail}
		}
		if err != nil || dry {
			return err
		}
		return awaitDeployments(cmd.Context(), c, r, timeout, cmd.ErrOrStderr())
	})
	return cmd
}

// showReload writes the changes to out, and errors and warnings to notes.
func showReload(out, notes io.Writer, r *api.Reload, dry bool) error {
	if err := diagnostics(r.Errors, r.Warnings).Text(notes); err != nil || !r.OK {
		return err
	}
	var b strings.Builder
	changes := r.Changes
	switch {
	case len(r.Changes) == 0 && r.Automatic != nil:
		changes = r.Automatic.Changes
		fmt.Fprintf(&b, "already reloaded at %s, when a file changed: %s\n", r.Automatic.At.UTC().Format("2006-01-02T15:04:05Z"), human.Count(len(changes), "change"))
	case len(r.Changes) == 0 && r.Note != "" && !dry:
		b.WriteString("reloaded: no setting changed\n")
	case len(r.Changes) == 0:
		b.WriteString("nothing changes: this configuration is already in use\n")
	case dry:
		fmt.Fprintf(&b, "%s would be made:\n", human.Count(len(r.Changes), "change"))
	default:
		fmt.Fprintf(&b, "reloaded: %s\n", human.Count(len(r.Changes), "change"))
	}
	for _, c := range changes {
		fmt.Fprintf(&b, "  %s\n", clean(c))
	}
	if r.Note != "" {
		fmt.Fprintln(&b, clean(r.Note))
	}
	_, err := io.WriteString(out, b.String())
	return err
}

// diagnostics converts mistakes to the form that 'roost check' prints. It includes no source lines,
// because the files are on the balancer's machine.
func diagnostics(errs, warnings []core.Mistake) config.Diagnostics {
	var ds config.Diagnostics
	for i, ms := range [][]core.Mistake{errs, warnings} {
		for _, m := range ms {
			ds = append(ds, config.Diagnostic{Severity: []config.Severity{config.Error, config.Warning}[i], Code: config.Code(m.Code),
				File: m.File, Line: m.Line, Col: m.Column, Path: m.Path, Message: m.Message, Fix: m.Fix})
		}
	}
	return ds
}
