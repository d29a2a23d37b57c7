package servicecmd

import (
	"errors"
	"fmt"
	"strings"

	"filippo.io/age"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/localfile"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

func volumeTargetCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "target",
		Short: "Manage the places where backups of volumes are stored",
		Long: `Manage the places where backups of volumes are stored: S3 buckets, REST and SFTP servers, and
directories that the nodes mount. Only admins add and remove targets.`,
		Example: `  skep volume target ls`,
	}
	c.AddCommand(targetAddCommand(a), targetLsCommand(a), targetMoveCommand(a), targetRmCommand(a))
	return c
}

func targetAddCommand(a *cmdutil.App) *cobra.Command {
	target := new(skepv1.BackupTarget)
	var out, keyFile string
	c := &cobra.Command{
		Use:   "add NAME LOCATION",
		Short: "Add a backup target",
		Long: `Add a backup target, after checking that it can be written to. LOCATION is s3:https://HOST/BUCKET[/PREFIX],
rest:https://HOST[/PATH], sftp:USER@HOST:PATH, sftp://USER@HOST:PORT/PATH, or the absolute path of a
directory that the nodes mount. The nodes need restic 0.14 or later.

With --all, the target gets the swarm's state, the images that no registry has, and each night the volumes
and directories of all services, also of later ones. No service needs a label or a restart. Before any of it
is uploaded, the command lists what is covered with its size, and what is not.

Backups are encrypted with a recovery key. For a new location, -o writes a new key to a file. Keep that
outside the swarm: without it no backup can be read once the swarm is lost, and with it all can. For a
location that has backups, or to change the settings of a target, pass its key with --key. The settings
that you omit stay: --all=false, --swarm=false and --secret= reset them.

The secret of an S3 target has the lines AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=…, and may set
other variables that begin with AWS_. That of a REST server has RESTIC_REST_USERNAME=… and
RESTIC_REST_PASSWORD=…. That of an SFTP server has a private SSH key and the server's host keys.
To replace the credentials, run skep secret rotate.`,
		Example: `  skep volume target add offsite s3:https://s3.example/bucket --secret s3_keys -o recovery.key --all
  skep volume target add nas /mnt/backups --key recovery.key --swarm`,
		Args: cmdutil.Args(2, 2),
		RunE: func(c *cobra.Command, given []string) (err error) {
			target.Name, target.Location = given[0], given[1]
			location, err := backups.ParseLocation(target.GetLocation()) // before credentials in it reach the audit log
			if err != nil {
				return fmt.Errorf("backup target %s: %w", given[0], err)
			}
			if err := prepareTarget(c, a, target, location); err != nil {
				return err
			}
			target.RecoveryKey, err = recoveryKey(a, keyFile, out)
			if err != nil {
				return err
			}
			err = cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).AddBackupTarget, &skepv1.AddBackupTargetRequest{Target: target}),
				func(r *skepv1.AddBackupTargetResponse) error {
					a.Infof("added backup target %s", given[0])
					for _, warning := range r.GetWarnings() {
						a.Infof("warning: not every node can use it: %s", warning)
					}
					if out != "" {
						a.Infof("wrote its recovery key to %s: keep that outside the swarm", out)
					}
					return nil
				})
			if err == nil && target.GetAll() && !a.JSON {
				printCoverage(c.Context(), a)
			}
			if err != nil && out != "" {
				return fmt.Errorf("%w\n%s has a new key, which opens no existing backups: in the next attempt, give it with --key", err, out)
			}
			return err
		},
	}
	c.Flags().StringVar(&target.Secret, "secret", "", "the secret with the credentials for the server")
	c.Flags().StringVarP(&out, "output", "o", "", "file to write a new recovery key to")
	c.Flags().StringVar(&keyFile, "key", "", "file with an existing recovery key; - is standard input")
	c.Flags().BoolVar(&target.Swarm, "swarm", false, "also back up the swarm's own state there: daily, and after a secret or variable changes")
	c.Flags().BoolVar(&target.All, "all", false,
		"back up the state and all data there, without labels; --all=false --swarm keeps only the state")
	c.MarkFlagsMutuallyExclusive("output", "key")
	return c
}

// prepareTarget lets a target that is added again keep the settings without a flag. With --all, it checks that the
// leader would not ignore that.
func prepareTarget(c *cobra.Command, a *cmdutil.App, target *skepv1.BackupTarget, location string) error {
	list, err := cmdutil.Call(c.Context(), a, (*skepclient.Client).ListBackupTargets)
	if err != nil && deploy.Transient(err) { // adding the target reports other errors
		return err
	}
	for _, old := range list.GetTargets() {
		if !strings.EqualFold(old.GetName(), target.GetName()) || old.GetLocation() != location { // the leader refuses another location
			continue
		}
		cmdutil.Keep(c, "all", &target.All, old.GetAll())
		cmdutil.Keep(c, "swarm", &target.Swarm, old.GetSwarm())
		cmdutil.Keep(c, "secret", &target.Secret, old.GetSecret())
	}
	if !target.GetAll() {
		return nil
	}
	_, err = cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).ListPlaces, false))
	return err
}

// recoveryKey returns the key in keyFile, or else a new one that it writes to out.
func recoveryKey(a *cmdutil.App, keyFile, out string) (string, error) {
	switch {
	case keyFile != "":
		return a.ReadRecoveryKey(keyFile)
	case localfile.IsStdout(out):
		return "", errors.New("backups are encrypted: write a new recovery key to a file with -o, or name an existing one with --key")
	}
	return writeRecoveryKey(out)
}

func writeRecoveryKey(path string) (string, error) {
	if localfile.Exists(path) {
		return "", fmt.Errorf("%s exists, and may be the key to other backups: pass it with --key, or name a new file", path)
	}
	identity, err := age.GenerateX25519Identity()
	if err == nil {
		_, err = localfile.Write(path, 0o600, true, strings.NewReader(identity.String()+"\n"))
	}
	if err != nil {
		return "", fmt.Errorf("save the recovery key: %w", err)
	}
	return identity.String(), nil
}

func targetLsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the backup targets",
		Long:    `List the backup targets. Only admins see more than their names.`,
		Example: `  skep volume target ls`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			return cmdutil.Show(c.Context(), a, (*skepclient.Client).ListBackupTargets, func(r *skepv1.ListBackupTargetsResponse) error {
				var rows [][]string
				for _, t := range r.GetTargets() {
					swarm, all := "-", "-"
					if t.GetAll() {
						all = "yes"
					}
					if last := t.GetSwarmCopy(); last.GetError() != "" {
						swarm = "failed"
					} else if t.GetSwarm() {
						swarm = lastResult(last, nil)
					}
					rows = append(rows, []string{t.GetName(), cmdutil.OrDash(t.GetLocation()), cmdutil.OrDash(t.GetSecret()), swarm, all})
				}
				if len(rows) == 0 {
					a.Infof("The swarm has no backup target: `skep volume target add` adds one.")
					return nil
				}
				return a.Table([]string{"TARGET", "LOCATION", "SECRET", "SWARM BACKUP", "ALL DATA"}, rows)
			})
		},
	}
}

func targetRmCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "rm NAME",
		Short: "Remove a backup target",
		Long: `Remove a backup target that no service uses. Its backups stay, and only your copy of the recovery
key opens them.`,
		Example: `  skep volume target rm offsite`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).RemoveBackupTarget, given[0]), func(t *skepv1.BackupTarget) error {
				a.Infof("removed backup target %s; its backups stay at %s", t.GetName(), t.GetLocation())
				return nil
			})
		},
	}
}

func volumeKeyCommand(a *cmdutil.App) *cobra.Command {
	var keyFile string
	var swarm, all bool
	c := &cobra.Command{
		Use:   "key SERVICE[.SLOT] --key FILE",
		Short: "Print the restic password of a replica's backups",
		Long: `Print the restic password of a replica's backups, which is derived from the recovery key. No swarm is
needed. The repository is LOCATION/volumes/SERVICE.SLOT, and that of the swarm's own backups is
LOCATION/swarm. Backups that began without a label are in LOCATION/all/SERVICE.SLOT. On a REST server,
these are LOCATION/volumes-SERVICE.SLOT and LOCATION/all-SERVICE.SLOT.`,
		Example: `  skep volume key shop_db --key recovery.key
  skep volume key --swarm --key recovery.key`,
		Args: cmdutil.Args(0, 1),
		RunE: func(_ *cobra.Command, given []string) error {
			path := backups.SwarmPath
			if swarm == (len(given) == 1) {
				return errors.New("name either a replica, as SERVICE or SERVICE.SLOT, or --swarm")
			}
			if !swarm {
				slot, err := volumes.SlotNamed(given[0])
				if err != nil {
					return err
				}
				path = backups.Series{Service: slot.GetService(), Slot: slot.GetSlot(), All: all}.Path()
			}
			key, err := a.ReadRecoveryKey(keyFile)
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintJSON(map[string]string{"path": path, "password": backups.Password(key, path)})
			}
			_, err = fmt.Fprintln(a.Out, backups.Password(key, path))
			return err
		},
	}
	c.Flags().StringVar(&keyFile, "key", "", "file with the recovery key; - is standard input")
	c.Flags().BoolVar(&swarm, "swarm", false, "print the password of the swarm's own backups")
	c.Flags().BoolVar(&all, "all", false, "print the password of the replica's repository below all/")
	_ = c.MarkFlagRequired("key") // it exists
	return c
}
