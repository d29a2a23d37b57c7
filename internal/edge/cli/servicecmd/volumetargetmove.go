package servicecmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func targetMoveCommand(a *cmdutil.App) *cobra.Command {
	target := new(skepv1.BackupTarget)
	var out, keyFile string
	c := &cobra.Command{
		Use:   "move NAME LOCATION",
		Short: "Give a backup target a new location and recovery key",
		Long: `Store the future backups of a target at another location, with a new recovery key. That is how you replace a
recovery key. The target keeps its name and its other settings, so no service changes.

The earlier backups are neither copied nor deleted, and only the old key opens them. Until the next backup,
the target has none: run skep backup now. To restore an earlier one, add the old location as another
target, with --key.`,
		Example: `  skep volume target move offsite s3:https://s3.example/bucket-2 -o recovery-2.key`,
		Args:    cmdutil.Args(2, 2),
		RunE: func(c *cobra.Command, given []string) (err error) {
			target.Name, target.Location = given[0], given[1]
			if _, err := backups.ParseLocation(target.GetLocation()); err != nil { // before credentials in it reach the audit log
				return fmt.Errorf("backup target %s: %w", given[0], err)
			}
			target.RecoveryKey, err = recoveryKey(a, keyFile, out)
			if err != nil {
				return err
			}
			request := cmdutil.With((*skepclient.Client).MoveBackupTarget, &skepv1.AddBackupTargetRequest{Target: target})
			err = cmdutil.Show(c.Context(), a, request, func(r *skepv1.AddBackupTargetResponse) error {
				a.Infof("moved backup target %s; its earlier backups stay at the old location, and need the old key", given[0])
				for _, warning := range r.GetWarnings() {
					a.Infof("warning: not every node can use it: %s", warning)
				}
				if out != "" {
					a.Infof("wrote its new recovery key to %s: keep that outside the swarm", out)
				}
				a.Infof("It has no backup yet: run `skep backup now`.")
				return nil
			})
			if err != nil && out != "" {
				return fmt.Errorf("%w\n%s has the new key: to try again, pass it with --key instead of -o", err, out)
			}
			return err
		},
	}
	c.Flags().StringVar(&target.Secret, "secret", "", "the secret with the credentials for the server (default: the current one)")
	c.Flags().StringVarP(&out, "output", "o", "", "file to write a new recovery key to")
	c.Flags().StringVar(&keyFile, "key", "", "file with the new recovery key, if you have one; - is standard input")
	c.MarkFlagsMutuallyExclusive("output", "key")
	return c
}
