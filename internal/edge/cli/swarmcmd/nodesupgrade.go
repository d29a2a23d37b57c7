package swarmcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/provision"
	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
	"github.com/skep-dev/skep/internal/edge/cli/upgrade"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

func nodesUpgradeCommand(a *cmdutil.App) *cobra.Command {
	u := &nodesUpgrade{app: a}
	c := &cobra.Command{
		Use:   "upgrade ssh://USER@SERVER…",
		Short: "Upgrade Skep on servers, one at a time",
		Long: `Install a release on servers of the swarm over SSH: first on the managers, with the leader last, and then on
the workers. Containers keep running. Docker Engines, and nodes that run the release or a newer one, are
skipped. The plan names the nodes that stay old.

The swarm migrates its state as soon as the upgraded managers form a quorum and no older manager is
reachable. After that, the only way back is to restore the pre-upgrade backup. The command refuses a swarm
of several nodes whose managers are older than the previous release: upgrade it to that release first.

After each server, the command waits until its daemon reports the new version, the node is ready and can
start tasks, and all services that were healthy are healthy. Otherwise it stops at the timeout. With three or
more managers, it never restarts one whose loss would end the quorum. If the swarm locks its managers, it
first asks for the unlock key, and unlocks each one after its restart.

Select a manager with -H, SKEP_HOST or a context, as for other commands. The SSH user must be root, or have
sudo. --from is the URL of a release, which the servers download, or a directory on this machine, from which
the packages are uploaded. It must have install.sh, SHA256SUMS and the package for each server.

After a failure or an interrupt, repeat the command: it continues with the nodes that are still old. Once
a node runs the release, it continues only if all services work, or with --ignore-unhealthy.`,
		Example: `  skep nodes upgrade ssh://root@server1 ssh://root@server2 ssh://root@server3 --from dist --plan
  skep nodes upgrade ssh://root@server{1..5} --from https://example.com/skep`,
		Args: func(c *cobra.Command, given []string) error {
			if len(given) == 0 || slices.ContainsFunc(given, func(s string) bool { return !strings.HasPrefix(s, sshconn.Scheme) }) {
				return fmt.Errorf("name the servers, each beginning with ssh://: usage: %s", c.UseLine())
			}
			return nil
		},
		RunE: func(c *cobra.Command, given []string) error {
			u.from = cmp.Or(u.from, a.Getenv("SKEP_RELEASE"))
			if u.from == "" {
				return errors.New("no release is selected: give --from its URL or directory")
			}
			defer u.logOut()
			return u.run(c.Context(), strings.Split(strings.Join(given, ","), ",")) // as in SKEP_HOST
		},
	}
	c.Flags().StringVar(&u.from, "from", "", "URL or local directory of the release to install (default: SKEP_RELEASE)")
	c.Flags().BoolVar(&u.planOnly, "plan", false, "show the steps, and neither change nor run anything")
	c.Flags().StringVar(&u.keyFile, "unlock-key", "", "file with the unlock key; - is standard input (default: ask on the terminal)")
	c.Flags().DurationVar(&u.view.Timeout, "timeout", 3*time.Minute, "how long to wait for a node or a service to recover")
	c.Flags().BoolVar(&u.view.IgnoreUnhealthy, "ignore-unhealthy", false, "continue an upgrade although services are unhealthy at the start")
	c.Flags().BoolVarP(&u.yes, "yes", "y", false, "do not prompt for confirmation")
	return c
}

// nodesUpgrade is one run of the command.
type nodesUpgrade struct {
	app           *cmdutil.App
	from, keyFile string
	planOnly, yes bool

	docker    *client.Client
	servers   []*server
	unlockKey string
	view      upgrade.View
}

func (u *nodesUpgrade) run(ctx context.Context, addresses []string) (err error) {
	for _, address := range addresses {
		if err := u.logIn(ctx, address); err != nil {
			return fmt.Errorf("%s: %w", address, err)
		}
	}
	if err := u.awaitSwarm(ctx); err != nil {
		return err
	}
	if err := u.checkServers(ctx); err != nil {
		return err
	}
	if err := upgrade.CheckPath(u.view.Target, u.view.Nodes); err != nil {
		return err
	}
	u.view.Before = u.view.Services
	steps := upgrade.Plan(u.view.Target, u.view.Nodes)
	limit := upgrade.DowngradeLimit(steps, u.view.Target)
	if err := u.printPlan(steps, limit); err != nil {
		return err
	}
	if !u.planOnly {
		if err := u.prepare(ctx, steps); err != nil {
			return err
		}
		if err := u.apply(ctx); err != nil {
			return cmdutil.IfInterrupted(ctx, err, "an installation that has begun continues: repeat the command to upgrade the other nodes")
		}
		u.printResult(steps)
	}
	if u.app.JSON {
		return u.app.PrintJSON(map[string]any{"version": u.view.Target, "applied": !u.planOnly, "steps": steps, "downgrade": limit})
	}
	return nil
}

func (u *nodesUpgrade) printPlan(steps []upgrade.Step, limit string) error {
	if u.app.JSON {
		return nil
	}
	var rows [][]string
	for _, s := range steps {
		role, action := "worker", "skip: "+s.Reason
		if s.Leader {
			role = "leader"
		} else if s.Manager {
			role = "manager"
		}
		if s.Action == upgrade.Install {
			action = "upgrade to " + u.view.Target
		}
		rows = append(rows, []string{s.Name, role, s.Version, action})
	}
	if err := u.app.Table([]string{"NODE", "ROLE", "VERSION", "PLAN"}, rows); err != nil || upgrade.Names(steps, upgrade.Install) == nil {
		return err
	}
	u.app.Infof("\n%s", limit)
	if upgrade.RestartsManager(steps) && u.view.Voters < 3 {
		u.app.Infof("With fewer than three managers, the swarm accepts no changes while one restarts.")
	}
	for _, s := range u.view.Services {
		if !s.Works() && !u.view.NeedsAllServices() {
			u.app.Infof("Service %s is %s already, so it will not stop the upgrade.", s.Name, s.Health)
		}
	}
	if obstacle := upgrade.Obstacle(u.view); obstacle != "" {
		u.app.Infof("The upgrade cannot begin yet: %s.", obstacle)
	}
	return nil
}

// prepare gets all that the upgrade needs from the user.
func (u *nodesUpgrade) prepare(ctx context.Context, steps []upgrade.Step) error {
	if upgrade.Names(steps, upgrade.Install) == nil {
		return nil
	}
	if upgrade.RestartsManager(steps) {
		if err := u.checkUnlockKey(ctx); err != nil {
			return err
		}
	}
	return u.app.Confirm(u.yes)
}

// checkUnlockKey requires that the user has the key of a swarm with autolock. The swarm cannot supply it once too many
// managers are locked.
func (u *nodesUpgrade) checkUnlockKey(ctx context.Context) error {
	_, current, err := unlockKey(ctx, u.app)
	if err != nil || current == "" {
		return err
	}
	if err := u.askUnlockKey(); err != nil || u.unlockKey == current {
		return err
	}
	return errors.New("that is not the swarm's unlock key, so nothing was changed: `skep lock key` shows it")
}

func (u *nodesUpgrade) askUnlockKey() (err error) {
	switch in, isFile := u.app.In.(*os.File); {
	case u.unlockKey != "":
	case u.keyFile != "":
		u.unlockKey, err = u.app.ReadKey(u.keyFile)
	case isFile && term.IsTerminal(int(in.Fd())) && !u.app.JSON:
		u.unlockKey, err = u.app.AskSecret("\nThe swarm locks its managers when they restart. Please enter the unlock key:")
	default:
		err = errors.New("the swarm locks its managers when they restart, and the unlock key cannot be asked for, so nothing was changed: " +
			"run the command on a terminal, or give --unlock-key FILE")
	}
	return err
}

// apply follows the decisions of package upgrade until the end.
func (u *nodesUpgrade) apply(ctx context.Context) error {
	var shown string
	var installErr error
	for began, troubled := time.Now(), time.Now(); ; {
		if u.observe(ctx); upgrade.Obstacle(u.view) != "" {
			troubled = time.Now()
		}
		u.view.Waited, u.view.Calm = time.Since(began), time.Since(troubled)
		switch d := upgrade.Next(u.view); d.Verdict {
		case upgrade.Done:
			return nil
		case upgrade.Stop:
			return errors.Join(installErr, fmt.Errorf("the upgrade has stopped after waiting %s: %s\n"+
				"see `skep status`, remove the cause, and repeat this command", u.view.Waited.Round(time.Second), d.Reason))
		case upgrade.Wait:
			if d.Reason != shown && d.Reason != "" && u.view.Waited > upgrade.SettleTime {
				shown = d.Reason
				u.progress("waiting: %s", shown)
			}
			if err := backoff.Sleep(ctx, time.Second); err != nil {
				return err
			}
		case upgrade.Proceed:
			s := u.serverOf(d.Node.ID)
			if !s.isStaged { // a transfer takes long enough for the decision to be outdated
				if err := s.Stage(ctx, u.from, u.view.Target); err != nil {
					return fmt.Errorf("%s: %w", s.address, err)
				}
				s.isStaged, began = true, time.Now()
				continue
			}
			u.view.Before = u.view.Services
			installErr = u.install(ctx, s, d.Node)
			u.view.InstallerFailed = installErr != nil
			if installErr != nil && (ctx.Err() != nil || s.runsOtherThan(ctx, u.view.Target)) {
				return cmdutil.Hint(installErr, "remove the cause, and repeat this command")
			}
			u.view.Last, shown, began, troubled = d.Node.ID, "", time.Now(), time.Now()
		}
	}
}

func (u *nodesUpgrade) install(ctx context.Context, s *server, n upgrade.Node) error {
	u.progress("upgrading %s from %s to %s", n.Name, n.Version, u.view.Target)
	key := ""
	if n.Manager {
		key = u.unlockKey
	}
	err := s.Upgrade(ctx, u.view.Target, key)
	if err != nil && ctx.Err() == nil {
		u.app.Warn("the installer has failed on " + n.Name + ": check its packages")
	}
	if err != nil {
		return fmt.Errorf("install Skep %s on %s:\n%w", u.view.Target, n.Name, err)
	}
	return nil
}

func (u *nodesUpgrade) printResult(steps []upgrade.Step) {
	if names := upgrade.Names(steps, upgrade.Install); names != nil {
		u.app.Infof("\nUpgraded to Skep %s: %s.", u.view.Target, strings.Join(names, ", "))
	} else {
		u.app.Infof("\nNone of these servers needs an upgrade to Skep %s.", u.view.Target)
	}
	if names := upgrade.Names(steps, upgrade.Omit); names != nil {
		u.app.Infof("Still on an older version: %s.", strings.Join(names, ", "))
	}
}

func (u *nodesUpgrade) progress(format string, values ...any) {
	_, _ = fmt.Fprintf(progressOut(u.app), format+"\n", values...) // a write error cannot be reported
}

// isLocked reports whether the daemon of a server waits for the unlock key.
func isLocked(d provision.Daemon) bool { return d.Swarm.LocalNodeState == swarm.LocalNodeStateLocked }
