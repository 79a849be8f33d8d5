package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"

	"github.com/spf13/cobra"

	"roost/internal/cli/buildversion"
)

// Exit codes, the same for every command.
const (
	exitOK          = 0
	exitFail        = 1 // the command was valid but failed
	exitUsage       = 2 // wrong usage or unreadable input
	exitTimeout     = 3 // accepted, but --wait timed out or was interrupted
	exitUnreachable = 4 // no balancer responded
)

// failure is an error with an exit code. If err is nil, the message has already been printed.
type failure struct {
	code int
	err  error
}

func (f *failure) Error() string {
	if f.err == nil {
		return ""
	}
	return f.err.Error()
}

func (f *failure) Unwrap() error { return f.err }

func usage(format string, args ...any) error {
	return &failure{code: exitUsage, err: fmt.Errorf(format, args...)}
}

// program returns the root command.
func program() *cobra.Command {
	root := &cobra.Command{
		Use:   "roost",
		Short: "A load balancer with key affinity",
		Long: "Roost sends all traffic of a key (a function, tenant, room, device group, session) to the same few servers, its homes.\n\n" +
			"'serve' runs it. Commands that show or change state connect to the local balancer over its unix socket, or to the\n" +
			"one at --admin-url, and take -o json. Exit codes: 0 success, 1 failure, 2 wrong usage, 3 timeout, 4 no balancer answers.",
		Example: "  roost serve --listen :8080 --nodes a:9001,b:9002,c:9003\n" +
			"  roost status\n" +
			"  roost explain http://localhost:8080/r/app/hello\n" +
			"  roost nodes drain a:9001 --wait",
		SilenceErrors: true,
		SilenceUsage:  true,
		Version:       version(),
	}
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return usage("%w; see '%s --help'", err, cmd.CommandPath())
	})
	for _, g := range []struct {
		id, title string
		commands  []*cobra.Command
	}{
		{"run", "Run:", []*cobra.Command{serveCommand(), runCommand(), agentCommand(), fnlbCommand(), scrimplbCommand(), demoCommand(), superviseCommand(), afterStopCommand()}},
		{"look", "Look:", []*cobra.Command{statusCommand(), topCommand(), webCommand(), explainCommand(), tableCommand(), membersCommand(), configCommand(), eventsCommand()}},
		{"change", "Change:", []*cobra.Command{nodesCommand(), servicesCommand(), poolsCommand(), keysCommand(), tenantsCommand(), rebalanceCommand(), certsCommand(), joinCommand(), leaveCommand(), keyringCommand(), reloadCommand(), upgradeCommand(), stopCommand()}},
		{"tools", "Tools:", []*cobra.Command{keygenCommand(), checkCommand(), schemaCommand(), renderCommand(), storeCommand(), versionCommand()}},
	} {
		root.AddGroup(&cobra.Group{ID: g.id, Title: g.title})
		for _, c := range g.commands {
			c.GroupID = g.id
		}
		root.AddCommand(g.commands...)
	}
	readFlags(root)
	root.SetHelpCommandGroupID("tools")
	root.SetCompletionCommandGroupID("tools")
	return root
}

// run executes the command line and returns the exit code. Signals are handled by the caller.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	root := program()
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)
	root.InitDefaultCompletionCmd() // by default, cobra answers an unknown shell with help, not an error
	if c, _, err := root.Find([]string{"completion"}); err == nil {
		c.Args = verbs
		c.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	}
	stopProgress := showProgress(root, args)
	cmd, err := root.ExecuteContextC(ctx)
	stopProgress()
	if err == nil {
		return exitOK
	}
	if better := suggestCommand(cmd, args, err); better != nil {
		err = better
	}
	var f *failure
	if !errors.As(err, &f) { // cobra's own errors are all usage errors
		f = &failure{code: exitUsage, err: fmt.Errorf("%w; see 'roost --help'", explainStrayArgument(cmd, err))}
	}
	if text := f.Error(); text != "" {
		fmt.Fprintln(stderr, "roost: "+text)
	}
	return f.code
}

// releaseVersion is set by the linker in a release.
var releaseVersion string

// version returns the version of this binary.
func version() string {
	if releaseVersion != "" {
		return releaseVersion
	}
	info, _ := debug.ReadBuildInfo()
	return buildversion.Of(info)
}
