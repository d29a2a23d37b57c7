package ui

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// checkWait is how long a form waits for the git job to start a deployment. After that, the stack's page shows the
// request.
const checkWait = 10 * time.Second

// connection describes the git connection of a stack in the user's scope. It is nil if there is none.
func (c *caller) connection(ctx context.Context, stack string) (*skepv1.GitInfo, error) {
	s, err := c.snapshot(ctx)
	if err != nil {
		return nil, err
	}
	return connectionOf(s, stack), nil
}

// gitPlan returns the connection of the stack that a form is about, and the beginning of a plan for it.
func (c *caller) gitPlan(ctx context.Context, form url.Values, title string) (*skepv1.GitInfo, *plan, error) {
	stack := form.Get("stack")
	p := &plan{Title: title + " " + stack, Back: address("stack", "name", stack)}
	info, err := c.connection(ctx, stack)
	switch {
	case err != nil:
		return nil, p, err
	case info == nil:
		return nil, p, errNoBranch(stack)
	case info.GetPaused():
		return nil, p, model.Errorf(model.Precondition, "stack %s is paused: select Resume git on its page first", stack)
	case info.GetJobError() != "":
		return nil, p, model.Errorf(model.Precondition, "stack %s does not follow its branch: %s", stack, info.GetJobError())
	}
	return info, p, nil
}

// planSync deploys the newest commit of a stack's branch, or tries it again.
func planSync(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	info, p, err := c.gitPlan(ctx, form, "Deploy")
	if err != nil {
		return p, err
	}
	stack, status := info.GetSource().GetStack(), info.GetStatus()
	force := field{Name: "force", Label: "Deploy the commit even if it has been deployed", Type: "checkbox", Value: form.Get("force")}
	p.Fields, p.Verb, p.Command = []field{force}, "Deploy", "skep git sync "+stack
	p.Notes = []cell{{text(capitalized(gitsource.Follows(info.GetSource())) + ".")}}
	p.Lines = []planfmt.Line{{Text: "check the branch, and deploy its newest commit"}}
	if status.GetError() != "" && status.GetState() != skepv1.GitStatus_HELD {
		p.Title, p.Verb = "Retry the deployment of "+stack, "Retry"
	}
	if status.GetHead() != nil {
		p.Notes = append(p.Notes, cell{text("Newest commit at the last check: "), strong(gitsource.Message(status.GetHead()))})
	}
	if info.GetRunning() != "" {
		p.Notes = append(p.Notes, cell{text("The stack runs "), strong(info.GetRunning())})
	}
	req := &skepv1.ControlGitRequest{Stack: stack}
	if force.checked() {
		req.Action, p.Command = skepv1.ControlGitRequest_FORCE, "skep git sync --force "+stack
		p.Warning = "This undoes rollbacks and changes by hand, and can interrupt a running job or migration."
	}
	s, err := c.snapshot(ctx)
	if err != nil {
		return p, err
	}
	req.SkipBackup = backsUpFirst(s, stack) && p.offerSkipBackup(form)
	p.Seen = fmt.Sprint(status.GetHead().GetId(), req.GetAction(), req.GetSkipBackup())
	p.Apply = func(ctx context.Context) (string, error) { return c.controlGit(ctx, p, req) }
	return p, nil
}

// planAccept shows the warnings of a held commit, and deploys that commit.
func planAccept(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	info, p, err := c.gitPlan(ctx, form, "Accept the held commit of")
	if err != nil {
		return p, err
	}
	stack, status := info.GetSource().GetStack(), info.GetStatus()
	if status.GetState() != skepv1.GitStatus_HELD {
		return p, model.Errorf(model.Precondition, "stack %s has no held commit to accept", stack)
	}
	s, err := c.snapshot(ctx)
	if err != nil {
		return p, err
	}
	if deployments.IsOpen(deployments.SummaryOf(s, stack, status.GetSummaryId())) {
		return p, model.Errorf(model.Precondition, "the held commit of stack %s is being checked again: try again in a moment", stack)
	}
	commit, warnings := status.GetAttempted(), []string{capitalized(status.GetError())}
	for _, w := range gitsource.Warnings(status) {
		if w.Message() != status.GetError() {
			warnings = append(warnings, capitalized(w.Message()))
		}
	}
	p.Notes = []cell{{strong(gitsource.Message(commit)), text(" is held, because it needs consent.")}}
	p.Warning, p.Verb = strings.Join(warnings, "\n\n"), "Accept and deploy"
	p.Lines = []planfmt.Line{{Text: "deploy commit " + gitsource.ShortID(commit) + " despite the warning"}}
	p.Command = "skep git sync --accept " + stack + " --commit " + gitsource.ShortID(commit)
	p.Seen = fmt.Sprintf("%s %s %x", commit.GetId(), gitsource.Acceptance(status), sha256.Sum256([]byte(p.Warning)))
	p.Apply = func(ctx context.Context) (string, error) {
		return c.controlGit(ctx, p, &skepv1.ControlGitRequest{Stack: stack, Accept: true, HeldCommit: commit.GetId()})
	}
	return p, nil
}

// planPauseGit stops the checks of a stack's branch.
func planPauseGit(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	return c.planGitAction(ctx, form.Get("stack"), skepv1.ControlGitRequest_PAUSE, "pause", planfmt.Line{
		Text: "deploy no new commit until the connection is resumed", More: []string{"a deployment that has begun continues"},
	})
}

// planResumeGit starts them again.
func planResumeGit(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	return c.planGitAction(ctx, form.Get("stack"), skepv1.ControlGitRequest_RESUME, "resume", planfmt.Line{
		Text: "follow the branch again", More: []string{"a new commit is deployed, and replaces rollbacks and changes by hand"},
	})
}

func (c *caller) planGitAction(
	ctx context.Context, stack string, action skepv1.ControlGitRequest_Action, verb string, step planfmt.Line,
) (*plan, error) {
	p := &plan{Title: capitalized(verb) + " the git connection of " + stack, Back: address("stack", "name", stack), Verb: capitalized(verb)}
	info, err := c.connection(ctx, stack)
	if info == nil {
		return p, cmp.Or(err, errNoBranch(stack))
	}
	p.Notes, p.Command = []cell{{text(capitalized(gitsource.Follows(info.GetSource())) + ".")}}, "skep git "+verb+" "+stack
	if head := info.GetStatus().GetHead(); head != nil && action == skepv1.ControlGitRequest_RESUME {
		p.Notes = append(p.Notes, cell{
			text("Newest commit at the last check: "), strong(gitsource.Message(head)),
			text(". The branch is not checked while it is paused, so it may have a newer one."),
		})
	}
	if info.GetPaused() != (action == skepv1.ControlGitRequest_PAUSE) {
		p.Lines, p.Apply = []planfmt.Line{step}, c.setGit(&skepv1.ControlGitRequest{Stack: stack, Action: action})
	}
	return p, nil
}

// setGit returns the function that sends a request for which the git job starts no deployment.
func (c *caller) setGit(req *skepv1.ControlGitRequest) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		_, err := c.skep.ControlGit(ctx, req)
		return "", err
	}
}

func errNoBranch(stack string) error {
	return model.Errorf(model.NotFound, "stack %s does not follow a branch: an admin can connect it with `skep git add`", stack)
}

// controlGit sends a request to a stack's git job, and points p.Back to the deployment that follows. If the job starts
// none, it returns a text that says why.
func (c *caller) controlGit(ctx context.Context, p *plan, req *skepv1.ControlGitRequest) (string, error) {
	at, err := c.follow()
	if err != nil {
		return "", err
	}
	stack, before := req.GetStack(), at.Snapshot()
	requested, err := c.skep.ControlGit(ctx, req) // which checks that the stack is in the user's scope
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, checkWait)
	defer cancel()
	for {
		if _, _, err := at.Next(ctx); err != nil {
			return "", nil // the request stands
		}
		if d := startedSince(before, at.Snapshot(), stack); d != nil {
			p.Back = deploymentAddress(stack, d.GetId())
			return "", nil
		}
		if status := gitsource.Records().Get(at.Snapshot(), stack).GetStatus(); req.GetApplyVariables() {
			if apply := status.GetApply(); apply.GetRequest() >= requested.GetSync() && apply.GetError() != "" {
				return "", model.Errorf(model.Precondition, "%s", apply.GetError())
			}
		} else if status.GetSynced() >= requested.GetSync() {
			return "Nothing was deployed.\n" + capitalized(connectionOf(at.Snapshot(), stack).GetSummary()), nil
		}
	}
}

// startedSince returns the newest deployment of a commit that was running at one snapshot, or has begun since. It may
// be nil.
func startedSince(before, after *store.Snapshot, stack string) *skepv1.DeploymentSummary {
	list := deployments.Summaries(after, stack)
	at := slices.IndexFunc(list, func(d *skepv1.DeploymentSummary) bool {
		was := deployments.SummaryOf(before, stack, d.GetId())
		return d.GetCommit() != nil && (was.GetAttempt() != d.GetAttempt() || deployments.IsOpen(was))
	})
	if at < 0 {
		return nil
	}
	return list[at]
}

// guardBranch warns that a plan deploys a stack by hand that follows a branch. If the connection is protected, the
// plan can be applied only after the user has agreed.
func (c *caller) guardBranch(ctx context.Context, p *plan, stack string, form url.Values) error {
	info, err := c.connection(ctx, stack)
	if info == nil {
		return err
	}
	warning := capitalized(gitsource.Follows(info.GetSource())) + ". The next commit undoes a deployment by hand."
	if p.Apply == nil {
		p.Notes = append(p.Notes, cell{text(warning)})
		return nil
	}
	p.Warning = strings.TrimSpace(warning + " " + p.Warning)
	if !info.GetProtect() {
		p.Warning += " " + gitsource.ProtectAdvice(stack) + "."
		return nil
	}
	p.askConsent(form, consent{Name: consentField, Label: "Deploy by hand anyway", Subject: stack}, "--override-git")
	return nil
}
