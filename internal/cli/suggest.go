package cli

import (
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
)

// equivalentCommand returns Roost's command for a command of other programs, or "".
func equivalentCommand(word string) string {
	switch word {
	case "start", "up", "launch", "daemon", "proxy":
		return "serve"
	case "validate", "verify", "test", "configtest", "lint":
		return "check"
	case "restart":
		return "reload"
	case "down", "quit", "shutdown":
		return "stop"
	case "ui", "dashboard":
		return "web"
	case "log", "logs":
		return "events"
	case "ps", "info", "stats":
		return "status"
	}
	return ""
}

// serveHint is the advice for a configuration file that is given without a command, or to 'roost run'.
const serveHint = "to start a balancer with a configuration file, use 'roost serve FILE'"

func isYAMLName(arg string) bool {
	return filepath.Ext(arg) == ".yaml" || filepath.Ext(arg) == ".yml"
}

// suggestCommand returns a better error than err if args suggest another command than cmd, and
// otherwise nil. cobra's own suggestions go by spelling alone, so that "start" would lead to "store".
func suggestCommand(cmd *cobra.Command, args []string, err error) error {
	if cmd == nil || len(args) == 0 {
		return nil
	}
	isRoot := !cmd.HasParent()
	isUnknown := isRoot && strings.HasPrefix(err.Error(), "unknown command")
	lacksConfigFlag := strings.HasPrefix(err.Error(), "unknown shorthand flag: 'c'") || strings.HasPrefix(err.Error(), "unknown flag: --config;")
	switch {
	case isUnknown && equivalentCommand(args[0]) != "":
		return usage("unknown command %q; did you mean 'roost %s'?", args[0], equivalentCommand(args[0]))
	case isUnknown && isYAMLName(args[0]):
		return usage("unknown command %q; %s", args[0], serveHint)
	case lacksConfigFlag && (isRoot || cmd.CommandPath() == "roost run"):
		return usage("'%s' reads no configuration file; %s", cmd.CommandPath(), serveHint)
	}
	return nil
}
