package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func TestTheManualHasEveryFlagOfServe(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../docs/reference/settings.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(text), "## Flags of `roost serve`\n")
	serveCommand().Flags().VisitAll(func(f *pflag.Flag) {
		if f.Name != "config" && !strings.Contains(table, "`--"+f.Name+" ") && !strings.Contains(table, "`--"+f.Name+"`") {
			t.Errorf("docs/reference/settings.md does not have --%s", f.Name)
		}
	})
}

func TestReferenceOfCommandsIsUpToDate(t *testing.T) {
	t.Parallel()
	const path = "../../docs/reference/commands.md"
	want := commandsPage(program())
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("docs/reference/commands.md differs from the program's help (read error: %v); run this test with -update", err)
	}
}

// commandsPage returns an index of the commands, followed by the help of each.
func commandsPage(root *cobra.Command) string {
	var index, sections strings.Builder
	shared := pflag.NewFlagSet("", pflag.ContinueOnError)
	var describe func(*cobra.Command)
	describe = func(parent *cobra.Command) {
		for _, cmd := range parent.Commands() {
			if !cmd.IsAvailableCommand() {
				continue
			}
			fmt.Fprintf(&index, "| [%s](#%s) | %s |\n", cmd.CommandPath(), strings.ReplaceAll(cmd.CommandPath(), " ", "-"), cmd.Short)
			fmt.Fprintf(&sections, "\n## %s\n\n```text\n%s```\n", cmd.CommandPath(), commandHelp(cmd, shared))
			describe(cmd)
		}
	}
	describe(root)
	return fmt.Sprintf("# Commands\n\n<!-- go test ./internal/cli -run ReferenceOfCommands -update writes this page. -->\n\n%s\n\n"+
		"Commands that connect to a balancer also take these flags:\n\n```text\n%s```\n\n| command | purpose |\n| --- | --- |\n%s%s",
		root.Long, shared.FlagUsages(), &index, &sections)
}

// commandHelp returns the help of a command. It leaves out the flags that select a balancer, and adds them to shared.
func commandHelp(cmd *cobra.Command, shared *pflag.FlagSet) string {
	if cmd.DisableFlagParsing { // it has the flags of the program that it replaces
		help := call(context.Background(), cmd.Name(), "--help")
		return help.out
	}
	own := pflag.NewFlagSet("", pflag.ContinueOnError)
	cmd.InheritedFlags() // adds them to Flags
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		switch {
		case !slices.Contains([]string{"socket", "admin-url", "ca", "token-file"}, f.Name) || cmd.Flag("admin-url") == nil:
			own.AddFlag(f)
		case shared.Lookup(f.Name) == nil:
			shared.AddFlag(f)
		}
	})
	help := cmd.UseLine() + "\n\n" + strings.TrimSpace(cmp.Or(cmd.Long, cmd.Short+".")) + "\n"
	if cmd.HasExample() {
		help += "\nExamples:\n" + cmd.Example + "\n"
	}
	if own.HasAvailableFlags() {
		help += "\nFlags:\n" + own.FlagUsagesWrapped(140)
	}
	return help
}
