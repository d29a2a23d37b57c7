package servicecmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

type purgeOptions struct {
	yes, plan bool
	// timeout bounds the wait for the tasks of each stack.
	timeout time.Duration
}

// purge is what `skep rm --purge` does to one stack.
type purge struct {
	stack    string
	contents *skepv1.StackContents
	// objects are to be removed, and shared are those that other services use.
	objects, shared []deploy.Object
	isAdmin         bool
	backups         []string // lines that name them
}

// purgeStacks removes stacks with all that is theirs, after it has listed that for all of them.
func purgeStacks(ctx context.Context, a *cmdutil.App, d *client.Client, stacks []string, o purgeOptions) error {
	var purges []*purge
	for _, stack := range slices.Compact(slices.Sorted(slices.Values(stacks))) {
		p, err := planPurge(ctx, d, stack)
		if err != nil {
			return fmt.Errorf("%w\nnothing was changed", err)
		}
		purges = append(purges, p)
	}
	if err := printPurges(a, purges); err != nil || o.plan {
		return err
	}
	if err := a.Confirm(o.yes); err != nil {
		return err
	}
	for _, p := range purges {
		if err := p.run(ctx, a, d, o.timeout); err != nil {
			return fmt.Errorf("%w\nto delete the rest, repeat `skep rm %s --purge`", err, p.stack)
		}
	}
	return nil
}

func planPurge(ctx context.Context, d *client.Client, stack string) (*purge, error) {
	api, p := skepclient.New(d), &purge{stack: stack}
	all, err := deploy.ObjectsOf(ctx, d, stack)
	if err != nil {
		return nil, err
	}
	p.contents, err = api.GetStackContents(ctx, &skepv1.GetStackContentsRequest{Stack: stack, Volumes: true})
	if err != nil {
		return nil, err
	}
	hasRecords := len(p.contents.GetVariables()) > 0 || p.contents.GetHasRecords() || p.contents.GetHasGitConnection()
	if len(all)+len(p.ownVolumes()) == 0 && !hasRecords {
		return nil, noStack(ctx, d, stack, false)
	}
	p.objects, p.shared = deploy.ForPurge(all, p.contents.GetUsedElsewhere())
	if p.contents.GetHasGitConnection() {
		caller, err := api.WhoAmI(ctx)
		if err != nil {
			return nil, err
		}
		p.isAdmin = caller.GetRole() == users.Admin.String()
	}
	statuses, _ := api.ListBackupStatus(ctx) // they are only named
	for _, status := range statuses.GetSlots() {
		if status.GetGood() != nil && stackname.Contains(stack, status.GetSlot().GetService()) {
			p.backups = append(p.backups, volumes.SlotName(status.GetSlot()))
		}
	}
	return p, nil
}

func (p *purge) ownVolumes() (names []string) {
	for _, v := range p.contents.GetVolumes() {
		if v.GetKeptBecause() == "" {
			names = append(names, v.GetName())
		}
	}
	return names
}

// purgeStep is one line of the plan.
type purgeStep struct {
	Stack  string `json:"stack"`
	Action string `json:"action"`
	Kind   string `json:"kind"`
	Name   string `json:"name"`
	Detail string `json:"detail,omitempty"`
}

func (p *purge) steps() []purgeStep {
	var deleted, kept []purgeStep
	del := func(kind, name, detail string) {
		deleted = append(deleted, purgeStep{p.stack, "delete", kind, name, detail})
	}
	keep := func(kind, name, why string) { kept = append(kept, purgeStep{p.stack, "keep", kind, name, why}) }
	for _, o := range p.objects {
		del(o.Kind, o.Name, "")
	}
	for _, v := range p.contents.GetVolumes() {
		switch {
		case v.GetKeptBecause() != "":
			keep("volume", v.GetName(), v.GetKeptBecause())
		case len(v.GetNodes()) == 0:
			del("volume", v.GetName(), "no node of the swarm has a copy")
		default:
			del("volume", v.GetName(), cmdutil.ByteSize(v.GetBytes())+" on "+strings.Join(v.GetNodes(), ", "))
		}
	}
	for _, name := range p.contents.GetVariables() {
		del("variable", name, "")
	}
	for _, o := range p.shared {
		keep(o.Kind, o.Name, "a service outside the stack uses it")
	}
	for _, slot := range p.backups {
		keep("backups", slot, "`skep backup rm` deletes them")
	}
	if p.contents.GetHasGitConnection() && p.isAdmin {
		del("git connection", p.stack, "with its credentials")
	} else if p.contents.GetHasGitConnection() {
		keep("git connection", p.stack, "it is paused; an admin deletes it with `skep git rm`")
	}
	if p.contents.GetHasRecords() {
		del("history", p.stack, "its deployments and settings")
	}
	return append(deleted, kept...)
}

func printPurges(a *cmdutil.App, purges []*purge) error {
	steps := []purgeStep{}
	for _, p := range purges {
		steps = append(steps, p.steps()...)
	}
	if a.JSON {
		return a.PrintJSON(steps)
	}
	var rows [][]string
	for _, s := range steps {
		rows = append(rows, []string{s.Action, s.Kind, s.Name, s.Detail})
	}
	if err := a.Table([]string{"ACTION", "WHAT", "NAME", "DETAIL"}, rows); err != nil {
		return err
	}
	a.Infof("Files in bind mounts stay on their nodes.")
	return nil
}

// run deletes the data before the secrets and variables: if it is interrupted, the data that is left still has its
// passwords.
func (p *purge) run(ctx context.Context, a *cmdutil.App, d *client.Client, timeout time.Duration) error {
	api := skepclient.New(d)
	if err := p.stopGit(ctx, a, api); err != nil {
		return err
	}
	isSecret := func(o deploy.Object) bool { return o.Kind == "secret" }
	if err := deploy.Remove(ctx, d, p.stack, slices.DeleteFunc(slices.Clone(p.objects), isSecret), a.Infof); err != nil {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := (removal{name: p.stack, filters: deploy.StackFilter(p.stack)}).await(waiting, a, d); err != nil {
		return err
	}
	for _, name := range p.ownVolumes() {
		if _, err := api.RemoveVolume(ctx, &skepv1.RemoveVolumeRequest{Name: name}); err != nil && !errdefs.IsNotFound(err) {
			return err
		}
		a.Infof("removed volume %s", name)
	}
	secrets := slices.DeleteFunc(slices.Clone(p.objects), func(o deploy.Object) bool { return !isSecret(o) })
	if err := deploy.Remove(ctx, d, p.stack, secrets, a.Infof); err != nil {
		return err
	}
	if _, err := api.ForgetStack(ctx, p.stack); err != nil {
		return err
	}
	a.Infof("purged stack %s", p.stack)
	return nil
}

// stopGit deletes or pauses the stack's git connection.
func (p *purge) stopGit(ctx context.Context, a *cmdutil.App, api *skepclient.Client) error {
	if !p.isAdmin || !p.contents.GetHasGitConnection() {
		return deploy.PauseGit(ctx, api, p.stack, p.contents)
	}
	if _, err := api.RemoveGit(ctx, p.stack); err != nil {
		return err
	}
	a.Infof("removed the git connection of stack %s", p.stack)
	return nil
}
