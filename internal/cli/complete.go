package cli

import (
	"context"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"roost/internal/admin/client"
	"roost/internal/core"
)

// completeTimeout limits how long shell completion may block.
const completeTimeout = time.Second

// complete fetches completions from the balancer. On an error or timeout it silently returns none,
// since a shell is waiting.
func (o *online) complete(cmd *cobra.Command, words func(context.Context, *client.Client) ([]string, error)) ([]string, cobra.ShellCompDirective) {
	o.output = "json" // ignore a partly typed -o value
	c, err := o.client()
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	parent := cmd.Context()
	if parent == nil {
		parent = context.Background()
	}
	ctx, cancel := context.WithTimeout(parent, completeTimeout)
	defer cancel()
	found, err := words(ctx, c)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return found, cobra.ShellCompDirectiveNoFileComp
}

func (o *online) completePools(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	return o.complete(cmd, pools)
}

// completePool completes the only argument of a command.
func (o *online) completePool(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return o.completePools(cmd, args, typed)
}

// completeNodes completes the arguments at positions [from, to) with the nodes of --pool, or of all
// pools.
func (o *online) completeNodes(from, to int) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) < from || len(args) >= to {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return o.complete(cmd, func(ctx context.Context, c *client.Client) ([]string, error) {
			ps, err := c.Pools(ctx)
			var words []string
			for i := range ps {
				if o.pool != "" && ps[i].ID != core.PoolID(o.pool) {
					continue
				}
				for j := range ps[i].Nodes {
					n := &ps[i].Nodes[j]
					words = append(words, cobra.CompletionWithDesc(string(n.ID), state(n)))
				}
			}
			return words, err
		})
	}
}

// completePins completes the only argument of a command with pinned keys.
func (o *online) completePins(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return o.complete(cmd, func(ctx context.Context, c *client.Client) ([]string, error) {
		pool, err := o.one(ctx, c, o.pool)
		if err != nil {
			return nil, err
		}
		pins, err := c.Pins(ctx, pool)
		var words []string
		for i := range pins {
			if pins[i].Key == clean(pins[i].Key) { // skip keys that would split into words or cannot be typed
				words = append(words, pins[i].Key)
			}
		}
		return words, err
	})
}

// completeUnreachable completes the arguments of a command with unreachable members.
func (o *online) completeUnreachable(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	return o.complete(cmd, func(ctx context.Context, c *client.Client) ([]string, error) {
		s, err := c.Members(ctx)
		if err != nil {
			return nil, err
		}
		silent, _, _ := s.Apart()
		words := memberNames(slices.Concat(silent, s.Missing))
		return slices.DeleteFunc(words, func(name string) bool { return slices.Contains(args, name) }), nil
	})
}

// completeKeys completes the only argument of a command with fingerprints of gossip keys.
func (o *online) completeKeys(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return o.complete(cmd, func(ctx context.Context, c *client.Client) ([]string, error) {
		k, err := c.Keyring(ctx)
		if err != nil {
			return nil, err
		}
		var words []string
		for i := range k.Keys {
			words = append(words, k.Keys[i].Fingerprint)
		}
		return words, nil
	})
}
