package swarmcmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

var errNoAutolock = errors.New("this swarm does not lock its managers: turn that on with `skep lock on`")

func lockOn(a *cmdutil.App) *cobra.Command {
	return withAutolock(a, true, "After each restart, a manager will need the unlock key.", &cobra.Command{
		Use:   "on",
		Short: "Lock managers when they restart, and print the unlock key",
		Long: `Turn on autolock, which encrypts the key of the swarm's state on each manager's disk. A restarted manager
then waits for skep unlock. Store the unlock key in a password manager: if all managers stop, the swarm is
lost without it.`,
		Example: `  skep lock on`,
	})
}

func lockOff(a *cmdutil.App) *cobra.Command {
	return withAutolock(a, false, "Anyone who has a manager's disk will be able to read all secrets.", &cobra.Command{
		Use:   "off",
		Short: "Let managers restart without the unlock key",
		Long: `Turn off autolock. Each manager then stores the key of the swarm's state unencrypted. A manager that is
locked now still needs the unlock key once.`,
		Example: `  skep lock off`,
	})
}

// withAutolock completes a command that turns autolock on or off.
func withAutolock(a *cmdutil.App, on bool, consequence string, c *cobra.Command) *cobra.Command {
	var yes bool
	c.Args = cmdutil.Args(0, 0)
	c.RunE = func(c *cobra.Command, _ []string) error {
		d, key, err := unlockKey(c.Context(), a)
		if err != nil {
			return err
		}
		if isOn := key != ""; isOn != on {
			a.Infof("%s", consequence)
			if err := a.Confirm(yes); err != nil {
				return err
			}
			change := func(o *client.SwarmUpdateOptions) { o.Spec.EncryptionConfig.AutoLockManagers = on }
			if err := updateSwarm(c.Context(), d, change); err != nil {
				return fmt.Errorf("change autolock: %w", err)
			}
			_, key, err = unlockKey(c.Context(), a)
			if err != nil {
				return cmdutil.Hint(err, "autolock was changed: `skep lock key` shows the key")
			}
		}
		if on {
			a.Infof("Autolock is on. Store the unlock key in a password manager:\n")
		}
		return printUnlockKey(a, key)
	}
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not prompt for confirmation")
	return c
}

func lockKey(a *cmdutil.App) *cobra.Command {
	var rotate, yes bool
	c := &cobra.Command{
		Use:   "key",
		Short: "Show or replace the unlock key",
		Long: `Print the key that unlocks restarted managers.

--rotate replaces it, which invalidates its shares. Give the new key to your unlock providers. Keep the old
one for now: a manager that is down during the rotation still needs it.`,
		Example: `  skep lock key
  skep lock key --rotate`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			d, key, err := unlockKey(c.Context(), a)
			switch {
			case err != nil:
				return err
			case key == "":
				return errNoAutolock
			case !rotate:
				return printUnlockKey(a, key)
			case !yes: // otherwise the output is only the key
				a.Infof("The unlock key and its shares will stop working, except on managers that are down now.")
			}
			if err := a.Confirm(yes); err != nil {
				return err
			}
			if err := updateSwarm(c.Context(), d, func(o *client.SwarmUpdateOptions) { o.RotateManagerUnlockKey = true }); err != nil {
				return fmt.Errorf("rotate the unlock key: %w", err)
			}
			_, key, err = unlockKey(c.Context(), a)
			if err != nil {
				return cmdutil.Hint(err, "the key was replaced: `skep lock key` shows the new one")
			}
			return printUnlockKey(a, key)
		},
	}
	c.Flags().BoolVar(&rotate, "rotate", false, "generate a new key first")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not prompt for confirmation")
	return c
}

// unlockKey returns a manager and the swarm's key, which is empty without autolock.
func unlockKey(ctx context.Context, a *cmdutil.App) (*client.Client, string, error) {
	d, err := a.Manager(ctx)
	if err != nil {
		return nil, "", err
	}
	result, err := d.SwarmGetUnlockKey(ctx)
	if err != nil {
		return nil, "", fmt.Errorf("read the unlock key: %w", err)
	}
	return d, result.Key, nil
}

func printUnlockKey(a *cmdutil.App, key string) error {
	switch {
	case a.JSON:
		return a.PrintJSON(map[string]any{"autolock": key != "", "key": key})
	case key == "":
		a.Infof("Autolock is off.")
	default:
		a.Infof("%s", key)
	}
	return nil
}

// updateSwarm changes the swarm's current spec, or rotates its keys.
func updateSwarm(ctx context.Context, d *client.Client, change func(*client.SwarmUpdateOptions)) error {
	return deploy.RetryConflict(ctx, func() error {
		s, err := d.SwarmInspect(ctx, client.SwarmInspectOptions{})
		if err != nil {
			return err
		}
		o := client.SwarmUpdateOptions{Version: s.Swarm.Version, Spec: s.Swarm.Spec}
		change(&o)
		_, err = d.SwarmUpdate(ctx, o)
		return err
	})
}
