package swarmcmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"filippo.io/age"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/localfile"
	"github.com/skep-dev/skep/internal/platform/backupstore"
)

func backupCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "backup",
		Short: "Back up everything, or recover a lost swarm; for one stack, see skep volume",
		Long: `Everyday jobs, and their commands:

    Set up nightly backups of everything     skep volume target add NAME LOCATION --all -o recovery.key
    Back up everything now                   skep backup now
    Back up one stack now                    skep volume backup STACK
    List its backups                         skep volume backups STACK
    Restore its database                     skep volume restore SERVICE
    Restore all of its data                  skep volume restore STACK
    Take that back, for its volumes          skep volume revert STACK
    Start a staging copy on its backups      skep deploy --name staging --data-from STACK
    Recover a lost swarm on a new server     skep backup restore --from LOCATION -i recovery.key

The commands below concern the whole swarm: its state, and the data of all services.

A backup of the state holds services, networks, secrets, configs, the key of the swarm's CA, the join tokens
and the unlock key. The file that skep backup create writes has no volumes and images. It is encrypted to
one or more public keys. Anyone with one of the private keys can read all of it, so keep these outside of
the swarm.`,
		Example: `  # On a machine outside of the swarm: make a key pair and print the public key
  skep backup keygen -o backup.key

  # On any manager, while the swarm is running
  skep backup create -r age1… -o swarm.backup

  # On a node that is not part of a swarm
  skep backup restore -i backup.key swarm.backup`,
		Args:                  cobra.ArbitraryArgs,
		DisableFlagsInUseLine: true,
		RunE: func(c *cobra.Command, given []string) error {
			return cmdutil.Hint(cmdutil.RequireSubcommand(c, given), "`skep volume backup STACK` backs up one stack, service or volume")
		},
	}
	c.AddCommand(backupCreate(a), backupNow(a), backupRestore(a), backupKeygen(a), backupDismiss(a), backupRm(a), backupSkip(a))
	c.AddCommand(backupPrune(a), backupClaim(a))
	return c
}

func backupCreate(a *cmdutil.App) *cobra.Command {
	var recipients []string
	var out string
	var stale bool
	c := &cobra.Command{
		Use:   "create -r RECIPIENT [-o FILE]",
		Short: "Write an encrypted backup of the swarm",
		Long: `Write a backup of the swarm, encrypted to age public keys (age1…). Generate keys with skep backup
keygen or age-keygen.

The backup is a consistent point-in-time snapshot that includes every change the swarm has
acknowledged. The swarm keeps running during the backup. Volumes and images are not included.

An existing FILE is replaced only when the whole backup is written.`,
		Example: `  skep backup create -r age1… -o swarm.backup
  skep backup create -r age1… | ssh backups 'cat > swarm.backup'`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			if len(recipients) == 0 {
				return errors.New("a backup holds every secret of the swarm, so it must be encrypted: name a public key with -r; " +
					"`skep backup keygen` makes one")
			}
			if stale { // it is about one manager
				if _, err := a.Connect(); err != nil {
					return err
				}
			}
			data, err := cmdutil.Call(c.Context(), a,
				cmdutil.With((*skepclient.Client).Backup, skepclient.BackupOptions{Recipients: recipients, Stale: stale}))
			if err != nil {
				return err
			}
			defer data.Close() //nolint:errcheck // read to the end below
			if localfile.IsStdout(out) {
				if cmdutil.TerminalWidth(a.Out) > 0 {
					return errors.New("a backup is not text and would garble the terminal: name a file with -o, or redirect the output")
				}
				if _, err := io.Copy(cmdutil.Raw(a.Out), data); err != nil {
					return fmt.Errorf("write backup: %w", err)
				}
				return nil
			}
			size, err := localfile.Write(out, 0o600, false, data)
			if err != nil {
				return fmt.Errorf("save the backup: %w", err)
			}
			a.Infof("wrote %s (%s)", out, units.HumanSize(float64(size)))
			return nil
		},
	}
	c.Flags().StringArrayVarP(&recipients, "recipient", "r", nil, "age public key that the backup is encrypted to (repeatable)")
	c.Flags().StringVarP(&out, "output", "o", "", "file, device or pipe to write to (default: standard output)")
	c.Flags().BoolVar(&stale, "stale", false, "back up this manager's local state, which may be stale; for a swarm that has lost its quorum")
	return c
}

func backupRestore(a *cmdutil.App) *cobra.Command {
	var identity, unlockKey string
	var o skepclient.RestoreOptions
	var target recoverOptions
	c := &cobra.Command{
		Use:   "restore -i KEY {--from LOCATION | FILE}",
		Short: "Recover a lost swarm from a backup target, or its state from a file",
		Long: `Restore a swarm from a backup, with this node as its only manager. To restore a database or a stack in a
swarm that works, use skep volume restore.

With --from, recover everything that a backup target has: the newest state, the images, and the newest backup
of each volume and directory. Services wait until their data is back. The node must be in no swarm, or alone
in one without services and secrets. Credentials come from --credentials, or from AWS_ACCESS_KEY_ID and
AWS_SECRET_ACCESS_KEY, or RESTIC_REST_USERNAME and RESTIC_REST_PASSWORD. Repeat the command to continue after
an interruption, or after more nodes have joined. It fails unless all that has a backup is back and runs.

With FILE, restore only the state. The node must be in no swarm, as after skep nodes leave --force.

The other managers in the backup are removed from the swarm, and their certificates are rejected. Any
of them that still exist must leave and rejoin.

Workers stay in the swarm. They reconnect automatically if this node has the address of a manager they
knew; otherwise run skep net find on each. With --alone, the swarm starts without workers, for a copy
on other hosts.

The file backups/backup.key in a manager's data directory decrypts its pre-upgrade backups. If autolock
was enabled, that file is locked too, and you must provide the unlock key.

Users and certificates that you revoked after the backup are valid again, so revoke them again.

Two swarms that were restored from one backup trust each other's certificates. Never run both, or
replace the CA of one with skep ca --rotate.`,
		Example: `  # Everything, on a new server
  skep backup restore --from s3:https://s3.example/bucket -i recovery.key --alone

  skep backup restore -i backup.key swarm.backup

  # The state before the last upgrade
  skep backup restore -i /var/lib/skep/backups/backup.key /var/lib/skep/backups/upgrade-20260102T030405Z-to-1.3.0.backup

  # A copy of the swarm on other machines
  skep backup restore -i backup.key --alone --advertise-addr 10.1.0.5 swarm.backup`,
		Args: cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			if identity == "" {
				return fmt.Errorf("`skep volume restore %s` restores the data of a stack, a service or a volume. This command recovers a "+
					"lost swarm, and needs the key of its backups: name that with -i", cmp.Or(printable.Command(given...), "NAME"))
			}
			if (target.from != "") == (len(given) == 1) {
				return errors.New("name either a backup target with --from, or the file of a backup")
			} else if target.from != "" {
				req, err := target.request(a, identity, o)
				if err != nil {
					return err
				}
				return recoverSwarm(c.Context(), a, req, target)
			} else if target.plan || target.swarm != "" || target.generation != "" || target.credentials != "" {
				return errors.New("--plan, --swarm, --generation and --credentials need --from")
			}
			data, closeFile, err := openBackup(a, given[0], identity, unlockKey)
			if err != nil {
				return err
			}
			defer closeFile()
			restore := func(api *skepclient.Client, ctx context.Context) (*skepclient.Restored, error) {
				return api.Restore(ctx, data, o)
			}
			return cmdutil.ShowFromNode(c.Context(), a, restore, func(r *skepclient.Restored) error {
				a.Infof("restored swarm %s as it was on %s; this node, %s, is its only manager", cmdutil.ShortID(r.ClusterID),
					r.CreatedAt.UTC().Format(time.RFC3339), cmdutil.ShortID(r.NodeID))
				if gone := r.RemovedManagers + r.RemovedWorkers; gone > 0 {
					a.Infof("removed %s and %s; the swarm replaces %s of theirs", phrase.Plural(r.RemovedManagers, "manager"),
						phrase.Plural(r.RemovedWorkers, "worker"), phrase.Plural(r.OrphanedTasks, "task"))
				}
				for _, warning := range r.Warnings {
					a.Infof("warning: %s", warning)
				}
				if r.Locked {
					a.Infof("the swarm locks its managers, with the unlock key from the backup; `skep lock key` shows it")
				}
				a.Infof("\nTo add a manager: skep token manager")
				return nil
			})
		},
	}
	c.Flags().StringVarP(&identity, "identity", "i", "", "file with the age private key that decrypts the backup")
	c.Flags().StringVar(&unlockKey, "unlock-key", "", "file with the unlock key, for the locked backup.key of a manager; - is standard input")
	c.Flags().StringVar(&o.AdvertiseAddr, "advertise-addr", "", "address or interface to advertise to other nodes")
	c.Flags().StringVar(&o.ListenAddr, "listen-addr", "", "address and port to listen on for other nodes")
	c.Flags().StringVar(&o.DataPathAddr, "data-path-addr", "", "address or interface for the traffic between containers")
	c.Flags().BoolVar(&o.Alone, "alone", false, "remove the workers from the swarm as well")
	c.Flags().StringVar(&target.from, "from", "", "location of a backup target, as for skep volume target add")
	c.Flags().StringVar(&target.credentials, "credentials", "", "file with the target's credentials, like its secret; - is standard input")
	c.Flags().StringVar(&target.swarm, "swarm", "", "ID of the swarm, if the target has the states of several")
	c.Flags().StringVar(&target.generation, "generation", "", "generation of the swarm, if two have made backups side by side")
	c.Flags().BoolVar(&target.plan, "plan", false, "only read the target, and show what would be restored")
	c.Flags().BoolVarP(&target.yes, "yes", "y", false, "do not ask for confirmation")
	return c
}

// openBackup returns the decrypted content of a backup.
func openBackup(a *cmdutil.App, path, identityPath, unlockKeyPath string) (io.Reader, func(), error) {
	identities, err := readIdentities(a, identityPath, unlockKeyPath)
	if err != nil {
		return nil, nil, err
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, nil, fmt.Errorf("read backup: %w", err)
	}
	data, err := age.Decrypt(f, identities...)
	if err != nil {
		_ = f.Close() // only read
		if _, none := errors.AsType[*age.NoIdentityMatchError](err); none {
			return nil, nil, fmt.Errorf("the key in %[2]s does not decrypt %[1]s: it is encrypted to another one", path, identityPath)
		}
		return nil, nil, fmt.Errorf("%s is not a backup, or is damaged: %w", path, err)
	}
	return data, func() { _ = f.Close() }, nil
}

// readIdentities reads the private keys in a file, which may be locked as a manager's own is.
func readIdentities(a *cmdutil.App, path, unlockKeyPath string) ([]age.Identity, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read identity: %w", err)
	}
	if backupstore.Sealed(data) {
		if unlockKeyPath == "" {
			return nil, fmt.Errorf("identity %s is locked like the manager that it is from: name a file with the swarm's unlock key "+
				"with --unlock-key", path)
		}
		text, err := a.ReadKey(unlockKeyPath)
		if err != nil {
			return nil, err
		}
		key, err := pki.ParseUnlockKey(text)
		if err != nil {
			return nil, fmt.Errorf("read unlock key: %w", err)
		}
		data, err = backupstore.Open(data, pki.EncodeUnlockKey(key))
		if err != nil {
			return nil, fmt.Errorf("the unlock key does not open %s: the key may have been rotated since: %w", path, err)
		}
	}
	identities, err := age.ParseIdentities(cmdutil.DecodeText(bytes.NewReader(data)))
	if err != nil {
		return nil, fmt.Errorf("read identity %s: %w", path, err)
	}
	return identities, nil
}

func backupKeygen(a *cmdutil.App) *cobra.Command {
	var out string
	c := &cobra.Command{
		Use:   "keygen [-o FILE]",
		Short: "Generate a key pair for backups and print the public key",
		Long: `Generate a key pair for backups. The command writes the private key to FILE in age format and prints
the public key, which you pass to skep backup create with -r. Without FILE, the private key is
written to standard output.

Run it on a machine outside of the swarm, and keep the private key there: anyone who has it can
read every backup.`,
		Example: `  skep backup keygen -o backup.key`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(*cobra.Command, []string) error {
			identity, err := age.GenerateX25519Identity()
			if err != nil {
				return fmt.Errorf("make key: %w", err)
			}
			text := fmt.Sprintf("# created: %s\n# public key: %s\n%s\n", time.Now().UTC().Format(time.RFC3339), identity.Recipient(), identity)
			if localfile.IsStdout(out) {
				_, err := io.WriteString(cmdutil.Raw(a.Out), text)
				return err
			}
			if _, err := localfile.Write(out, 0o600, true, strings.NewReader(text)); err != nil {
				return fmt.Errorf("save the key: %w", err)
			}
			if a.JSON {
				return a.PrintJSON(map[string]string{"public_key": identity.Recipient().String()})
			}
			a.Infof("%s", identity.Recipient())
			return nil
		},
	}
	c.Flags().StringVarP(&out, "output", "o", "", "file to write the private key to; it must not exist yet (default: standard output)")
	return c
}
