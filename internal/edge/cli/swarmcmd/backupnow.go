package swarmcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

const (
	backupPollInterval = 500 * time.Millisecond
	// backupOutageTimeout is how long the wait for a backup tolerates a swarm without a leader.
	backupOutageTimeout = 30 * time.Second
)

// extraBackups is the output of `skep backup now --json`.
type extraBackups struct {
	// File is the path of the backup on the manager.
	File string `json:"file,omitempty"`
	// Snapshots are the IDs of the backups on the targets, by the names of those.
	Snapshots map[string]string `json:"snapshots"`
	// Data are the backups of volumes and directories.
	Data []dataBackup `json:"data,omitempty"`
}

func backupNow(a *cmdutil.App) *cobra.Command {
	var all, stateOnly bool
	c := &cobra.Command{
		Use:   "now",
		Short: "Back up the data and the state now",
		Long: `Back up every volume and directory that a target or a label covers, and then the swarm's state, and wait for
that. The command fails if a backup does, or if a target with --all cannot cover some data that you have
neither excluded nor dismissed. With --all, it also fails for the data that no target and no label asks for.

The state goes to each target that was added with --all or --swarm, and to the backup directory of this
manager, if it has a backup key. A target with --all also gets the images that no registry has.

The swarm backs up its state by itself every day, and about five minutes after a secret or a stored variable
has changed, or with --all a deployment. These extra backups never displace the daily ones.`,
		Example: `  skep backup now
  skep backup now --state-only`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			if _, err := a.Manager(c.Context()); err != nil {
				return err
			}
			made := &extraBackups{Snapshots: map[string]string{}}
			var dataErr error
			if !stateOnly { // first, so that the state knows these backups
				dataErr = made.storeData(c.Context(), a, all)
			}
			if dataErr != nil && c.Context().Err() != nil {
				return dataErr
			}
			if err := errors.Join(dataErr, made.storeOnManager(c.Context(), a), made.storeOnTargets(c.Context(), a)); err != nil {
				return err
			}
			if made.File == "" && len(made.Snapshots) == 0 {
				return errors.New("no backup was made of the state, because this manager has no backup-key and no target stores it: " +
					"add one with `skep volume target add --all` or --swarm, or write a file with `skep backup create`")
			}
			return a.PrintResponse(made, nil)
		},
	}
	c.Flags().BoolVar(&all, "all", false, "also fail for data that no target and no label asks to back up")
	c.Flags().BoolVar(&stateOnly, "state-only", false, "back up no volumes and directories")
	c.MarkFlagsMutuallyExclusive("all", "state-only")
	return c
}

func (b *extraBackups) storeOnManager(ctx context.Context, a *cmdutil.App) error {
	stored, err := cmdutil.Call(ctx, a, (*skepclient.Client).StoreBackup)
	if err != nil {
		return fmt.Errorf("store a backup on the manager: %w", err)
	}
	b.File = stored.File
	if b.File != "" {
		a.Infof("wrote %s on the manager", b.File)
	}
	return nil
}

func (b *extraBackups) storeOnTargets(ctx context.Context, a *cmdutil.App) error {
	asked, err := cmdutil.Call(ctx, a, (*skepclient.Client).RequestSwarmBackup)
	if err != nil {
		return fmt.Errorf("request a backup on the targets: %w", err)
	}
	var errs []error
	for _, target := range asked.GetTargets() {
		result, err := awaitSwarmCopy(ctx, a, target.GetName())
		if err != nil {
			errs = append(errs, fmt.Errorf("store a backup on target %s: %w", target.GetName(), err))
			continue
		}
		b.Snapshots[target.GetName()] = result.GetSnapshot()
		a.Infof("stored backup %.8s on target %s", result.GetSnapshot(), target.GetName())
		if result.GetWarning() != "" {
			errs = append(errs, fmt.Errorf("the backup on target %s is incomplete: %s", target.GetName(), result.GetWarning()))
		}
	}
	return errors.Join(errs...)
}

// awaitSwarmCopy returns the backup that has served the last request to a target.
func awaitSwarmCopy(ctx context.Context, a *cmdutil.App, name string) (*skepv1.BackupResult, error) {
	const unfinished = "the backup continues: `skep volume target ls` shows its result"
	for answered := time.Now(); backoff.Sleep(ctx, backupPollInterval) == nil; {
		list, err := cmdutil.Call(ctx, a, (*skepclient.Client).ListBackupTargets)
		if deploy.Transient(err) && time.Since(answered) < backupOutageTimeout {
			continue
		}
		if err != nil {
			return nil, cmdutil.Unfinished(err, unfinished)
		}
		answered = time.Now()
		i := slices.IndexFunc(list.GetTargets(), func(t *skepv1.BackupTarget) bool { return t.GetName() == name && t.GetSwarm() })
		if i < 0 {
			return nil, errors.New("it was removed, or no longer stores the swarm's backups")
		}
		switch target := list.GetTargets()[i]; {
		case backups.SwarmCopyRequested(target), target.GetSwarmCopy() == nil: // the latter if it was added again
		case target.GetSwarmCopy().GetError() != "":
			return nil, errors.New(target.GetSwarmCopy().GetError())
		default:
			return target.GetSwarmCopy(), nil
		}
	}
	return nil, cmdutil.Unfinished(context.Cause(ctx), unfinished)
}
