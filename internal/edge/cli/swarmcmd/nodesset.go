package swarmcmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

func nodesSetCommand(a *cmdutil.App) *cobra.Command {
	var add, remove []string
	var availability string
	var yes bool
	c := &cobra.Command{
		Use:   "set NODE",
		Short: "Change the labels or the availability of a node",
		Long: `Change the labels or the availability of a node, and print them. Without flags, only print them.

If tasks would have to leave the node because of their constraints, the command lists them and asks first.
A paused node keeps its tasks, and gets no new ones. To move all tasks away, use skep drain.`,
		Example: `  skep nodes set server2 --label-add disk=ssd --label-rm zone
  skep nodes set server2 --availability pause`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			if !slices.Contains([]string{"", "active", "pause"}, availability) {
				return fmt.Errorf("--availability %q must be active or pause: to drain the node, run `skep drain %s`", availability, given[0])
			}
			n, err := changeNode(c.Context(), a, given[0], yes, func(spec *swarm.NodeSpec) error {
				if availability != "" {
					spec.Availability = swarm.NodeAvailability(availability)
				}
				return editLabels(spec.Labels, add, remove)
			})
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintJSON(n)
			}
			a.Infof("node %s has the availability %s, and %s", n.Description.Hostname, n.Spec.Availability,
				phrase.Plural(len(n.Spec.Labels), "label"))
			for _, key := range slices.Sorted(maps.Keys(n.Spec.Labels)) {
				a.Infof("  %s=%s", key, n.Spec.Labels[key])
			}
			return nil
		},
	}
	c.Flags().StringArrayVar(&add, "label-add", nil, "label to add or change, as KEY=VALUE (repeatable)")
	c.Flags().StringArrayVar(&remove, "label-rm", nil, "key of a label to remove (repeatable)")
	c.Flags().StringVar(&availability, "availability", "", "active, or pause for no new tasks")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not prompt for confirmation")
	_ = c.RegisterFlagCompletionFunc("availability", // it fails only for an unknown flag
		cobra.FixedCompletions([]string{"active", "pause"}, cobra.ShellCompDirectiveNoFileComp))
	return c
}

func editLabels(labels map[string]string, add, remove []string) error {
	for _, key := range remove {
		if _, has := labels[key]; !has {
			return fmt.Errorf("it has no label %q: without flags, this command lists them", key)
		}
		delete(labels, key)
	}
	for _, label := range add {
		key, value, _ := strings.Cut(label, "=")
		if key == "" || strings.ContainsAny(key, " \t") {
			return fmt.Errorf("--label-add %q must be KEY=VALUE", label)
		}
		labels[key] = value
	}
	return nil
}

// changeNode edits the spec of a node and returns the node. Unless yes is set, it asks before it stops tasks.
func changeNode(ctx context.Context, a *cmdutil.App, name string, yes bool, edit func(*swarm.NodeSpec) error) (n swarm.Node, _ error) {
	d, err := a.Manager(ctx)
	if err != nil {
		return n, err
	}
	err = deploy.RetryConflict(ctx, func() error {
		found, err := d.NodeInspect(ctx, name, client.NodeInspectOptions{})
		if err != nil {
			return err
		}
		old := found.Node.Spec
		n = found.Node
		n.Spec.Labels = map[string]string{}
		maps.Copy(n.Spec.Labels, old.Labels)
		if err := edit(&n.Spec); err != nil {
			return err
		}
		if n.Spec.Role == old.Role && n.Spec.Availability == old.Availability && maps.Equal(n.Spec.Labels, old.Labels) {
			return nil
		}
		if !yes {
			if err := confirmEvictions(ctx, a, d, n); err != nil {
				return err
			}
			yes = true // also after a conflict
		}
		_, err = d.NodeUpdate(ctx, n.ID, client.NodeUpdateOptions{Version: n.Version, Spec: n.Spec})
		return err
	})
	if err != nil {
		return n, fmt.Errorf("node %s: %w", name, err)
	}
	return n, nil
}

// confirmEvictions asks the user if the new spec of a node would make tasks leave it.
func confirmEvictions(ctx context.Context, a *cmdutil.App, d *client.Client, n swarm.Node) error {
	moves, err := skepclient.New(d).PlanNode(ctx, n.ID, n.Spec)
	if err != nil && !errors.Is(err, skepclient.ErrNotSupported) { // Docker Engine has no plans
		return cmdutil.Unreachable(d, err)
	}
	moves = slices.DeleteFunc(moves, func(m skepclient.NodeMove) bool { return m.Leave == 0 })
	for _, m := range moves {
		text := fmt.Sprintf("%s: %s must leave node %s", m.Service, phrase.Plural(m.Leave, "task"), n.Description.Hostname)
		if m.Wait > 0 && !m.Global {
			text += fmt.Sprintf(", and %d cannot start elsewhere: %s", m.Wait, m.Why)
		} else if m.Blocked != "" {
			text += ", but " + m.Blocked
		}
		a.Infof("%s", text)
	}
	return a.Confirm(len(moves) == 0)
}
