package swarmcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/recoveryplan"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// This file has `skep backup restore --from`, and `skep backup skip`.

// For how long nothing may change before a recovery is reported: if all runs or waits, if a task fails, and if one is
// starting.
const (
	settleTime   = 3 * time.Second
	failingTime  = time.Minute
	startingTime = 10 * time.Minute
)

// maxCredentials bounds what is read of a file with credentials, in bytes.
const maxCredentials = 32 << 10

// recoverOptions are the flags of a recovery from a target.
type recoverOptions struct {
	from, swarm, generation, credentials string
	plan, yes                            bool
}

// request reads the key and the credentials.
func (o recoverOptions) request(a *cmdutil.App, keyFile string, addresses skepclient.RestoreOptions) (*skepv1.RecoverRequest, error) {
	location, err := backups.ParseLocation(o.from)
	if err != nil {
		return nil, fmt.Errorf("--from: %w", err)
	}
	req := &skepv1.RecoverRequest{
		Location: location, Swarm: o.swarm, Generation: o.generation, Alone: addresses.Alone,
		ListenAddr: addresses.ListenAddr, AdvertiseAddr: addresses.AdvertiseAddr, DataPathAddr: addresses.DataPathAddr,
	}
	req.RecoveryKey, err = a.ReadRecoveryKey(keyFile)
	if err != nil {
		return nil, err
	}
	if o.credentials == "" {
		req.Credentials = backups.CredentialsIn(location, a.Getenv)
		return req, nil
	}
	in := a.In
	if o.credentials != "-" {
		f, err := os.Open(o.credentials)
		if err != nil {
			return nil, fmt.Errorf("read the credentials: %w", err)
		}
		defer f.Close() //nolint:errcheck // only read
		in = f
	}
	text, err := io.ReadAll(io.LimitReader(cmdutil.DecodeText(in), maxCredentials))
	if err != nil {
		return nil, fmt.Errorf("read the credentials: %w", err)
	}
	req.Credentials = string(text)
	return req, nil
}

func recoverSwarm(ctx context.Context, a *cmdutil.App, req *skepv1.RecoverRequest, o recoverOptions) error {
	d, err := a.Connect()
	if err != nil {
		return err
	}
	req.DryRun = o.plan || !o.yes
	plan, err := cmdutil.Send(ctx, d, cmdutil.With((*skepclient.Client).Recover, req))
	if err != nil {
		return cmdutil.IfInterrupted(ctx, err, "repeat the command")
	}
	if o.plan {
		return a.PrintResponse(plan, func() error { return printPlan(a, plan) })
	}
	if plan.GetRefusal() != "" {
		return errors.New(plan.GetRefusal())
	}
	if plan.GetBegun() {
		a.Infof("continuing the recovery of swarm %s", cmdutil.ShortID(plan.GetSwarmId()))
	} else if err := printPlan(a, plan); err != nil {
		return err
	}
	if req.GetDryRun() && !plan.GetBegun() {
		if err := a.Confirm(false); err != nil {
			return err
		}
		req.DryRun, req.Swarm = false, plan.GetSwarmId()
		if _, err := cmdutil.Send(ctx, d, cmdutil.With((*skepclient.Client).Recover, req)); err != nil {
			return cmdutil.IfInterrupted(ctx, err, "repeat the command")
		}
	}
	if !plan.GetBegun() {
		a.Infof("\nrestored the state; this node is the only manager")
	}
	report, err := awaitRecovery(ctx, a)
	if err != nil {
		return cmdutil.Unfinished(err, "the recovery has not ended: repeat the command to continue it")
	}
	if err := a.PrintResponse(report, func() error { return printReport(a, report) }); err != nil {
		return err
	}
	return recoveryOutcome(report)
}

// awaitRecovery drives a recovery until nothing more happens.
func awaitRecovery(ctx context.Context, a *cmdutil.App) (*skepv1.RecoveryReport, error) {
	req := &skepv1.ContinueRecoveryRequest{Retry: true}
	seen, failures := map[string]bool{}, 0
	var stable string
	for changed := time.Now(); ; {
		report, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).ContinueRecovery, req))
		failures++
		if err != nil && (!deploy.Transient(err) || time.Duration(failures)*backupPollInterval > backupOutageTimeout) {
			return nil, err
		}
		if err == nil {
			req.Retry, failures = false, 0
			for _, activity := range report.GetActivities() {
				if !seen[activity] && strings.HasPrefix(activity, "restoring") {
					a.Infof("%s", activity)
				}
				seen[activity] = true
			}
			timeout, states := timeoutFor(report, seen)
			if states != stable || len(report.GetActivities()) > 0 {
				stable, changed = states, time.Now()
			} else if time.Since(changed) >= timeout {
				return report, nil
			}
		}
		if backoff.Sleep(ctx, backupPollInterval) != nil {
			return nil, context.Cause(ctx)
		}
	}
}

// timeoutFor returns for how long to wait for the tasks of a report, and a text that changes when they make progress. A
// service that keeps failing makes none. seen remembers these.
func timeoutFor(report *skepv1.RecoveryReport, seen map[string]bool) (timeout time.Duration, states string) {
	timeout = settleTime
	for _, service := range report.GetServices() {
		state, name := service.GetState(), service.GetName()
		switch state { //nolint:exhaustive // the others do not change by themselves
		case skepv1.RecoveredService_FAILING:
			timeout, seen[name] = max(timeout, failingTime), true
		case skepv1.RecoveredService_STARTING:
			timeout = max(timeout, startingTime)
		}
		if !seen[name] {
			states += name + state.String()
		}
	}
	if timeout == settleTime && !slices.ContainsFunc(report.GetServices(), isDown) {
		states += "up" // so that a task which has failed before must stay up too
	}
	return timeout, states
}

func isDown(s *skepv1.RecoveredService) bool {
	return s.GetState() != skepv1.RecoveredService_RUNNING && s.GetState() != skepv1.RecoveredService_IDLE
}

// recoveryOutcome returns an error unless every service is back and runs, or has nothing to run.
func recoveryOutcome(report *skepv1.RecoveryReport) error {
	var names []string
	for _, service := range report.GetServices() {
		if isDown(service) {
			names = append(names, service.GetName())
		}
	}
	for _, image := range report.GetRecovery().GetImages() {
		if image.GetError() != "" {
			names = append(names, "image "+image.GetName())
		}
	}
	if len(names) > 0 {
		return fmt.Errorf("the recovery is incomplete, without %s: do what the table says, and repeat the command", phrase.Few(names))
	}
	return nil
}

func backupSkip(a *cmdutil.App) *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use:   "skip SERVICE|VOLUME|PATH",
		Short: "Let services start without data that a recovery has not restored",
		Long: `Let services start without data that skep backup restore --from has not restored. For a service, that is
its data without a backup, or with only a dump. A volume or a directory is skipped even if it has a backup.

A volume then starts empty, and a directory is used as it is on the node. No backup is deleted.`,
		Example: `  skep backup skip shop_cache`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			req := &skepv1.SkipRestoreRequest{Name: given[0], DryRun: true}
			planned, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).SkipRestore, req))
			if err != nil {
				return err
			}
			for _, p := range planned.GetPlaces() {
				if a.Infof("%s of %s will not be restored", recoveryplan.Title(p), servicesOf(p)); recoveryplan.HasFiles(p) {
					a.Infof("warning: it has a backup, made %s", cmdutil.Ago(p.GetBackup().GetTime().AsTime()))
				}
			}
			if err := a.Confirm(yes); err != nil {
				return err
			}
			req.DryRun = false
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).SkipRestore, req), func(*skepv1.SkipRestoreResponse) error {
				a.Infof("skipped; repeat `skep backup restore --from` to continue the recovery")
				return nil
			})
		},
	}
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	return c
}
