package nodecmd

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/platform/process"
)

// readyTimeout is how long `skep restart` waits for a unit. systemd keeps starting it afterwards, and a package upgrade
// must not fail because a manager is locked.
const readyTimeout = time.Minute

// restartCommand is what `skep restart` does without arguments. servicecmd.RestartCommand describes it.
func restartCommand(a *cmdutil.App) *cobra.Command {
	var dataRoot string
	var timeout time.Duration
	c := &cobra.Command{
		Use:   "restart",
		Short: "Restart this node's daemon while its containers keep running",
		RunE: func(c *cobra.Command, _ []string) error {
			if err := cmdutil.RequireRoot("restarting a node"); err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(c.Context(), timeout)
			defer cancel()
			return restart(ctx, a, dataRoot)
		},
	}
	c.Flags().StringVar(&dataRoot, "data-root", daemonconfig.DefaultDataRoot, "data directory of the node, even if skep.yaml sets it")
	c.Flags().DurationVar(&timeout, "timeout", 2*time.Minute,
		"give up after this time; for services, the default is "+deploy.DefaultTimeout.String())
	return c
}

func restart(ctx context.Context, a *cmdutil.App, dataRoot string) error {
	i, err := readInstalled(dataRoot)
	if errors.Is(err, os.ErrNotExist) && systemdRuns() && dataRoot == daemonconfig.DefaultDataRoot {
		i, err = installation{Unit: packagedUnit}, nil // systemctl may have started it
	}
	if errors.Is(err, os.ErrNotExist) {
		a.Infof("there is no node to restart: %s does not exist", recordFile(dataRoot))
		return nil
	}
	if err != nil {
		return err
	}
	if i.Unit != "" {
		if systemctl(ctx, "is-active", "--quiet", i.Unit) != nil {
			a.Infof("there is no node to restart: the systemd unit %s does not run", i.Unit)
			return nil
		}
		a.Infof("restarting the systemd unit %s; containers keep running", i.Unit)
		soft, cancel := context.WithTimeout(ctx, readyTimeout)
		defer cancel()
		if err := addExemptions(i.Unit); err != nil {
			return err
		}
		err := systemctl(soft, "restart", i.Unit)
		if err != nil && soft.Err() != nil && ctx.Err() == nil {
			a.Infof("the daemon is not ready yet; a locked manager waits for `skep unlock`. See: journalctl -u %s", i.Unit)
			return nil
		}
		return cmdutil.Hint(err, "see: journalctl -u "+i.Unit)
	}
	unlock, err := lockDataRoot(ctx, a, dataRoot)
	if err != nil {
		return err
	}
	defer unlock()
	p, err := i.process()
	if errors.Is(err, process.ErrNotRunning) {
		a.Infof("there is no node to restart: it is stopped")
		return nil
	}
	if err != nil {
		return err
	}
	a.Infof("restarting the daemon; containers keep running")
	if err := p.Stop(ctx, stopGrace); err != nil {
		return err
	}
	return startProcess(ctx, a, i)
}
