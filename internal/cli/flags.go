package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"roost/internal/config"
)

// several is a flag that is a list. Package config takes apart what each of its texts has.
type several []string

func (s *several) String() string { return strings.Join(*s, ",") }

func (s *several) Type() string { return "strings" }

func (s *several) Set(text string) error {
	*s = append(*s, text)
	return nil
}

// single is a flag that has one value. Scripts put theirs behind a default, so that the last one counts; a key or a health check
// that is dropped by mistake should not go without a word.
type single struct {
	pflag.Value
	given  *string
	repeat func()
	path   bool // of a file
}

func (s *single) Set(text string) error {
	if s.given != nil && *s.given != text {
		s.repeat()
		s.repeat = func() {}
	}
	s.given = &text
	plain, err := config.FlagText(s.Type(), text)
	if s.path { // of --flag=~/file no shell makes the home directory
		plain, err = config.ExpandHome(text)
	}
	if err != nil {
		return err
	}
	return s.Value.Set(plain)
}

// readFlags has all commands below root read flags as settings are read, and say when one that is no list is given twice.
func readFlags(root *cobra.Command) {
	var visit func(*cobra.Command)
	watch := func(f *pflag.Flag) {
		_, isList := f.Value.(pflag.SliceValue)
		switch f.Value.(type) {
		case *several, *single:
			return
		}
		if !isList {
			if f.DefValue == "0s" {
				f.DefValue = "" // pflag leaves it out of helps only where it knows the type
			}
			// The paths of a configuration are read with it.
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

// misplaced explains an error about what stands behind the flags of a command that takes nothing there.
func misplaced(cmd *cobra.Command, err error) error {
	if cmd == nil || cmd.HasSubCommands() || cmd.Flags().NArg() == 0 || !strings.HasPrefix(err.Error(), "unknown command") {
		return err
	}
	arg := cmd.Flags().Arg(0)
	if name := strings.TrimLeft(arg, "\u2013\u2014\u2212"); name != arg {
		return fmt.Errorf("%q begins with a typographic dash; type --%s", arg, name)
	}
	return fmt.Errorf("'%s' takes flags alone, and %q is none; a list has commas between its items and no spaces", cmd.CommandPath(), arg)
}
