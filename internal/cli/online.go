package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"roost/internal/admin/client"
	"roost/internal/core"
)

// online holds the flags that locate a running balancer and select the output format.
type online struct {
	socket, url, token, ca string
	output                 string
	pool                   string
}

func (o *online) register(fs *pflag.FlagSet) {
	fs.StringVar(&o.socket, "socket", "", "unix socket of the balancer, or $ROOST_SOCKET (default: auto-detected)")
	fs.StringVar(&o.url, "admin-url", "", "admin listener of a balancer, instead of --socket, e.g. https://lb.example.com:7070, or $ROOST_ADMIN")
	fs.StringVar(&o.token, "token-file", "", "file with the token for --admin-url, or $ROOST_TOKEN_FILE")
	fs.StringVar(&o.ca, "ca", "", "CA certificate (PEM) for --admin-url, or $ROOST_CA (default: the system's)")
	fs.StringVarP(&o.output, "output", "o", "table", "table or json")
}

// registerPool adds the --pool flag, for commands that act on one pool.
func (o *online) registerPool(cmd *cobra.Command, fs *pflag.FlagSet) {
	fs.StringVar(&o.pool, "pool", "", "name of the pool; needed only if several could be meant")
	cmd.RegisterFlagCompletionFunc("pool", o.completePools)
}

// client returns a client for the balancer specified by flags or the environment. Flags take
// precedence.
func (o *online) client() (*client.Client, error) {
	if o.output != "table" && o.output != "json" {
		return nil, usage("-o: %q is not a known format; use table or json", o.output)
	}
	if o.socket != "" && o.url != "" {
		return nil, usage("--socket and --admin-url cannot be used together")
	}
	socket := o.socket
	url := o.url
	if socket == "" && url == "" {
		if socket = os.Getenv("ROOST_SOCKET"); socket == "" {
			url = os.Getenv("ROOST_ADMIN")
		}
	}
	c := client.Options{Sockets: []string{socket}, Address: url, Token: cmp.Or(o.token, os.Getenv("ROOST_TOKEN_FILE")),
		CA: cmp.Or(o.ca, os.Getenv("ROOST_CA")), Version: version()}
	if socket == "" {
		c.Sockets = append(sockets(), usualRunSocket())
	}
	cl, err := client.New(c)
	if err != nil {
		return nil, usage("%w", err)
	}
	return cl, nil
}

// named reports whether a flag specifies the balancer.
func (o *online) named() bool { return o.socket != "" || o.url != "" }

// sockets returns the default paths of the admin socket of 'roost serve'.
func sockets() []string {
	var dirs []string
	if own := userStateDir(); own != "" && os.Geteuid() != 0 {
		dirs = append(dirs, own)
	}
	dirs = append(dirs, "/run/roost", "/var/lib/roost")
	for i := range dirs {
		dirs[i] = filepath.Join(dirs[i], "roost.sock")
	}
	return dirs
}

// usualRunSocket returns the default socket path of 'roost run', next to that of 'roost serve'.
func usualRunSocket() string { return filepath.Join(filepath.Dir(sockets()[0]), "run.sock") }

// run adapts a function that needs a client to a command's RunE.
func (o *online) run(f func(*cobra.Command, *client.Client, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, err := o.client()
		if err != nil {
			return err
		}
		return failed(f(cmd, c, args))
	}
}

// inPool is like run, for a command that acts on one pool: the pool named by --pool, or the only
// pool. Checks that need no balancer belong in Args and PreRunE, which run first.
func (o *online) inPool(f func(*cobra.Command, *client.Client, core.PoolID, []string) error) func(*cobra.Command, []string) error {
	return o.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
		pool, err := o.one(cmd.Context(), c, o.pool)
		if err != nil {
			return err
		}
		return f(cmd, c, pool, args)
	})
}

// failed adds an exit code and advice to an API or connection error.
func failed(err error) error {
	var f *failure
	var p *client.Problem
	switch {
	case err == nil, errors.As(err, &f):
		return err
	case errors.Is(err, client.ErrUnreachable):
		return &failure{exitUnreachable, fmt.Errorf("%w\nis it running? 'roost serve' starts one; set its address with --socket or --admin-url", err)}
	case errors.Is(err, context.Canceled):
		return &failure{exitFail, errors.New("interrupted before the balancer responded; check 'roost status' before you retry")}
	case errors.As(err, &p) && p.Problem.Status == http.StatusUnauthorized:
		return &failure{exitFail, fmt.Errorf("%w; pass the token's file with --token-file", err)}
	}
	return &failure{exitFail, err}
}

// one returns the named pool, or the only pool if name is empty.
func (o *online) one(ctx context.Context, c *client.Client, name string) (core.PoolID, error) {
	if name != "" {
		return core.PoolID(name), nil
	}
	ids, err := pools(ctx, c)
	if err != nil {
		return "", err
	}
	return onlyPool(ids)
}

func onlyPool(ids []string) (core.PoolID, error) {
	switch len(ids) {
	case 1:
		return core.PoolID(ids[0]), nil
	case 0:
		return "", errors.New("the balancer has no pool; add one to its configuration")
	}
	return "", usage("there are %d pools: %s; choose one with --pool", len(ids), strings.Join(ids, ", "))
}

func pools(ctx context.Context, c *client.Client) ([]string, error) {
	ps, err := c.Pools(ctx)
	if err != nil {
		return nil, err
	}
	ids := make([]string, len(ps))
	for i := range ps {
		ids[i] = string(ps[i].ID)
	}
	slices.Sort(ids)
	return ids, nil
}

// arguments requires least to most arguments, and otherwise reports the command's usage line. A
// negative most means no limit.
func arguments(least, most int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < least || (most >= 0 && len(args) > most) {
			return usage("usage: %s; see '%s --help'", cmd.UseLine(), cmd.CommandPath())
		}
		return nil
	}
}

// verbs rejects arguments that are not subcommands.
func verbs(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	cmd.SuggestionsMinimumDistance = 2 // cobra's default for top-level commands
	near := cmd.SuggestionsFor(args[0])
	if len(near) == 0 {
		return usage("unknown command %q for '%s'; see '%s --help'", args[0], cmd.CommandPath(), cmd.CommandPath())
	}
	return usage("unknown command %q for '%s'; did you mean %s?", args[0], cmd.CommandPath(), strings.Join(near, " or "))
}

// onNode is withDryRun for a command whose first argument is a node. It needs no --pool if only one pool has that node.
func (o *online) onNode(cmd *cobra.Command, f func(*cobra.Command, *client.Client, core.PoolID, []string) error) func(*cobra.Command, []string) error {
	return o.withDryRunIn(cmd, func(ctx context.Context, c *client.Client, args []string) (core.PoolID, error) {
		return o.poolOfNode(ctx, c, core.NodeID(args[0]))
	}, f)
}

func (o *online) poolOfNode(ctx context.Context, c *client.Client, node core.NodeID) (core.PoolID, error) {
	if o.pool != "" {
		return core.PoolID(o.pool), nil
	}
	all, err := c.Pools(ctx)
	if err != nil {
		return "", err
	}
	var ids, found []string
	for _, p := range all {
		ids = append(ids, string(p.ID))
		if slices.ContainsFunc(slices.Concat(p.Nodes, p.NotReady), func(n core.NodeStatus) bool { return n.ID == node }) {
			found = append(found, string(p.ID))
		}
	}
	switch len(found) {
	case 0:
		return onlyPool(ids)
	case 1:
		return core.PoolID(found[0]), nil
	}
	return "", usage("node %s is in %d pools: %s; choose one with --pool", node, len(found), strings.Join(found, ", "))
}
