package servicecmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/moby/moby/client"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// deployRun is one `skep deploy`. It keeps what the result needs, however early the command fails.
type deployRun struct {
	a *cmdutil.App
	o deployOptions

	// These are nil until the step that provides them has succeeded.
	stack    *compose.Stack
	docker   *client.Client
	dep      *deploy.Deployment
	plan     *skepv1.StackPlan
	recorder *deploy.Recorder
	// notes are the warnings that dep does not report.
	notes []warning.Warning
	// connections are those of the stack to git branches, by its possible names.
	connections map[string]*skepv1.GitInfo
	// output is the end of the log before the error, for a git job.
	output string
	// began is set once all checks have passed.
	began bool
}

func runDeploy(ctx context.Context, a *cmdutil.App, o deployOptions) error {
	r := &deployRun{a: a, o: o, connections: map[string]*skepv1.GitInfo{}}
	err := r.run(ctx)
	if r.stack != nil {
		err = r.stack.Mask.Error(err)
	}
	err = r.finishRecording(ctx, err)
	if err != nil && r.dep != nil && !o.Unattended { // after the log, in which the steps would become outdated
		err = deploy.WithRunbook(err, r.dep.Runbook(ctx))
	}
	switch {
	case o.DryRun && r.plan != nil && !o.Unattended:
		return errors.Join(r.printPlan(), err)
	case a.JSON && o.Unattended && err != nil: // the job keeps standard error for the output of builds
		return errors.Join(cmdutil.ExitError{Code: 1}, a.PrintJSON(r.finalResult(ctx, err)))
	case a.JSON:
		return errors.Join(err, a.PrintJSON(r.finalResult(ctx, err)))
	}
	return err
}

func (r *deployRun) run(ctx context.Context) (err error) {
	if err := r.load(ctx); err != nil {
		return err
	}
	if err := r.checkBranch(); err != nil {
		return err
	}
	r.dep = deploy.New(r.docker, skepclient.New(r.docker), r.stack, r.withRecording(ctx, r.options(ctx)))
	if err := r.dep.CheckFormerName(ctx); err != nil {
		return err
	}
	if err := r.dep.Prepare(ctx); err != nil {
		return err
	}
	if lines := r.dep.Conversions(); r.a.JSON && len(lines) > 0 {
		_, _ = fmt.Fprintln(r.a.Err, r.stack.Mask.Text(strings.Join(lines, "\n"))) // a write error cannot be reported
	}
	r.plan, err = r.dep.Plan(ctx)
	if err != nil {
		return cmdutil.Unreachable(r.docker, err)
	}
	if r.o.DryRun {
		return deploy.Rejection("deployment", r.plan)
	}
	if err := r.dep.Check(r.plan, r.o.planID); err != nil {
		return err
	}
	return r.apply(ctx)
}

// load validates the flags, reads the files and connects to a manager.
func (r *deployRun) load(ctx context.Context) (err error) {
	o := r.o
	if !slices.Contains([]deploy.Resolve{deploy.ResolveAlways, deploy.ResolveChanged, deploy.ResolveNever, deploy.ResolveAuto}, o.Resolve) {
		return fmt.Errorf("--resolve-image %q must be always, changed, never or auto", o.Resolve)
	}
	if err := deployments.CheckMessage(o.Message); err != nil {
		return fmt.Errorf("--message: %w", err)
	}
	if o.record.ID != "" { // a git job's deployment has a summary even if its files are invalid
		r.docker, err = r.a.Manager(ctx)
		if err != nil {
			return err
		}
		r.startRecording(ctx, o.compose.Name, o.Message)
	}
	o.compose.Build = o.Build
	var unreachable error
	r.stack, unreachable, err = r.loadStack(ctx, o.compose)
	if err != nil {
		return err
	}
	for _, name := range o.Except {
		why := "left out, as --except says"
		if o.Unattended {
			why = "not run again: jobs and migrations get the variables with the next commit"
		}
		r.warn(warning.Note, "note: service "+name+" is "+why)
	}
	for _, text := range r.stack.Notes {
		r.warn(warning.Note, "note: "+text)
	}
	if unreachable != nil {
		return unreachable
	}
	r.docker, err = r.a.Manager(ctx)
	return err
}

// options completes the flags with what depends on the terminal and the connection.
func (r *deployRun) options(ctx context.Context) deploy.Options {
	a, o := r.a, r.o.Options
	if a.Interactive() && !o.DryRun && r.o.planID == "" {
		o.ConfirmCopy = func(conversions []string) error { return confirmCopy(a, conversions) }
	}
	if a.Interactive() {
		o.AskConsent = a.Ask
	}
	if o.Message == "" && !o.DryRun {
		o.Message = describeCommit(ctx, r.stack.Dir)
	}
	o.Concurrency, o.SendChanges = a.Concurrency(), a.RemoteHost() != ""
	if len(r.o.load) > 0 {
		o.LoadImages = func(ctx context.Context) error { return loadImages(ctx, a, r.docker, r.o.load) }
	}
	o.Out, o.Err, o.NewProgress = io.Discard, a.Err, func() deploy.Progress { return a.Live().Show }
	if !a.JSON {
		o.Out = a.Out
	} else if o.Unattended {
		o.Submitted = func() {
			result := r.result()
			result.Submitted = true
			_ = a.PrintJSON(result) // the final result reports a write error
		}
	}
	return o
}

func (r *deployRun) apply(ctx context.Context) error {
	r.began = true
	if err := r.dep.Run(ctx, r.o.planID); err != nil {
		return r.dep.ExplainMixed(ctx, err)
	}
	if !r.a.JSON {
		printRoutes(r.a, r.stack.Name, deploy.RoutesOf(ctx, skepclient.New(r.docker), r.stack))
	}
	return nil
}

func (r *deployRun) warn(code warning.Code, text string) {
	r.notes = append(r.notes, warning.Warning{Code: code, Text: text})
	_, _ = fmt.Fprintln(r.a.Err, text) // a write error cannot be reported
}

// result returns what is known so far.
func (r *deployRun) result() deployments.Result {
	result := deployments.Result{Stack: r.o.compose.Name, Changed: r.began, Services: map[string]string{}, WarningDetails: r.notes}
	if r.dep != nil {
		result.Stack, result.Services, result.WarningDetails = r.dep.Name(), r.dep.ServiceIDs(), slices.Concat(r.notes, r.dep.Warnings())
	}
	result.Warnings = warning.Texts(result.WarningDetails)
	return result
}

func (r *deployRun) finalResult(ctx context.Context, err error) deployments.Result {
	result := r.result()
	if r.began && r.o.Waits {
		result.Rollouts = map[string]json.RawMessage{}
		for key, rollout := range r.dep.Rollouts(ctx) {
			result.Rollouts[key], _ = protojson.Marshal(rollout) // it was decoded from JSON
		}
	}
	if r.o.DryRun && r.plan != nil {
		result.Plan, _ = protojson.Marshal(r.plan) // likewise
	}
	if err != nil {
		result.Error, result.Reason, result.Transient = cmdutil.ErrorText(err.Error()), deploy.ReasonOf(err), deploy.Transient(err)
		result.Output = r.output
	}
	return result
}

// printPlan prints the changes of the plan, and how to apply it.
func (r *deployRun) printPlan() error {
	printLines(r.a, r.plan)
	switch {
	case planfmt.Refused(r.plan):
	case r.dep.BuildPending():
		r.a.Infof("\nthe images are not built yet, so more tasks may restart: add --build for an exact plan")
	default:
		r.a.Infof("\nto deploy exactly this, add to the command, in place of --plan: --as-planned %s", r.plan.GetId())
	}
	r.plan.WarningDetails = warning.ToProto(r.result().WarningDetails)
	return r.a.PrintResponse(r.plan, nil)
}
