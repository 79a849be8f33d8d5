package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"roost/internal/config"
)

// listFlag is a repeatable flag. Package config splits each of its values further.
type listFlag []string

func (s *listFlag) String() string { return strings.Join(*s, ",") }

func (s *listFlag) Type() string { return "strings" }

func (s *listFlag) Set(text string) error {
	*s = append(*s, text)
	return nil
}

// single wraps a flag that takes one value. If the flag is repeated, the last value wins, so that
// scripts can override defaults. A warning is printed, so that a key or health check is not dropped
// silently.
type single struct {
	pflag.Value
	given  *string
	repeat func()
	path   bool // the value is a file path
}

func (s *single) Set(text string) error {
	if s.given != nil && *s.given != text {
		s.repeat()
		s.repeat = func() {}
	}
	s.given = &text
	plain, err := config.FlagText(s.Type(), text)
	if s.path { // shells do not expand the ~ in --flag=~/file
		plain, err = config.ExpandHome(text)
	}
	if err != nil {
		return err
	}
	return s.Value.Set(plain)
}

// readFlags makes all commands under root parse flag values like configuration settings, and warn
// if a single-valued flag is repeated.
func readFlags(root *cobra.Command) {
	var visit func(*cobra.Command)
	watch := func(f *pflag.Flag) {
		_, isList := f.Value.(pflag.SliceValue)
		switch f.Value.(type) {
		case *listFlag, *single:
			return
		}
		if !isList {
			if f.DefValue == "0s" {
				f.DefValue = "" // pflag hides zero defaults only for types that it knows
			}
			// Paths within a configuration are expanded by package config.
			path := slices.Contains([]string{"config", "socket", "token-file", "ca"}, f.Name)
			f.Value = &single{Value: f.Value, path: path, repeat: func() {
				fmt.Fprintf(root.ErrOrStderr(), "roost: warning: --%s is given more than once; the last one counts\n", f.Name)
			}}
		}
	}
	visit = func(cmd *cobra.Command) {
		cmd.Flags().VisitAll(watch)
		cmd.PersistentFlags().VisitAll(watch)
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit(root)
}

// explainStrayArgument improves the error for a positional argument to a command that takes none.
func explainStrayArgument(cmd *cobra.Command, err error) error {
	if cmd == nil || cmd.HasSubCommands() || cmd.Flags().NArg() == 0 || !strings.HasPrefix(err.Error(), "unknown command") {
		return err
	}
	arg := cmd.Flags().Arg(0)
	if err := checkDash(arg); err != nil {
		return err
	}
	return fmt.Errorf("'%s' takes only flags, and %q is not a flag; separate list items with commas, without spaces", cmd.CommandPath(), arg)
}

// checkDash rejects a flag whose dashes a word processor has replaced.
func checkDash(arg string) error {
	if name := strings.TrimLeft(arg, "\u2013\u2014\u2212"); name != arg {
		return fmt.Errorf("%q begins with a typographic dash; type --%s", arg, name)
	}
	return nil
}
