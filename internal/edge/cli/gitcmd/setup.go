package gitcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// add connects a stack, and leads the user through its first plan and check. While a user can still decline, the stack
// is paused. was is nil for a new connection.
func add(ctx context.Context, a *cmdutil.App, req *skepv1.PutGitRequest, was *skepv1.GitInfo, yes bool) error {
	stack, followed := req.GetSource().GetStack(), gitsource.HideUsers(req.GetSource().GetUrl())
	if url := gitsource.HideUsers(was.GetSource().GetUrl()); was != nil && url != followed {
		followed += ", in place of " + url
	}
	wasPaused := was.GetPaused()
	req.Pause = a.Interactive() && !yes
	info, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).PutGit, req))
	if err != nil {
		return err
	}
	a.Infof("stack %s follows %s", stack, followed)
	reviews := req.GetPause()
	if wasPaused && !reviews {
		a.Infof("it is paused: `skep git resume %s` continues", stack)
		return a.PrintResponse(info, nil)
	}
	info, err = awaitPlan(ctx, a, info)
	if err == nil && req.GetToken() != "" && gitsource.SameBranch(was.GetSource(), req.GetSource()) {
		err = tokenError(info)
	}
	if err == nil && info.GetStatus().GetOfferedHostKey() != "" && len(info.GetSource().GetHostKeys()) == 0 {
		info, err = trust(ctx, a, info, yes)
	}
	if err == nil && reviews {
		info, err = review(ctx, a, info, wasPaused)
	} else if err == nil {
		printPlan(a, info)
	}
	if err != nil && reviews {
		return fmt.Errorf("%w\nstack %s is paused: repeat this command, or deploy its branch with `skep git resume %[2]s`", err, stack)
	} else if err != nil {
		return err
	}
	return concludeSetup(ctx, a, info)
}

// review shows the plan of a paused stack on a terminal, and resumes it unless the plan fails or the user declines.
func review(ctx context.Context, a *cmdutil.App, info *skepv1.GitInfo, wasPaused bool) (*skepv1.GitInfo, error) {
	info, err := awaitDeployKey(ctx, a, info)
	if err != nil {
		return nil, err
	}
	printPlan(a, info)
	if err := planError(info); err != nil && len(missingGrants(info)) == 0 && !needsDeployKey(info) {
		return nil, err // a retry of the job would deploy without a review
	}
	if question := reviewQuestion(info, wasPaused); question != "" {
		if yes, err := a.Ask(question); err != nil {
			return nil, err
		} else if !yes {
			return nil, errors.New("nothing was granted or deployed")
		}
	}
	if missing := missingGrants(info); len(missing) > 0 {
		req := &skepv1.ChangeStackGrantsRequest{Grants: missing}
		if _, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).ChangeStackGrants, req)); err != nil {
			return nil, err
		}
	}
	return control(ctx, a, &skepv1.ControlGitRequest{Stack: info.GetSource().GetStack(), Action: skepv1.ControlGitRequest_RESUME})
}

// reviewQuestion returns what the user must confirm about a plan, or "".
func reviewQuestion(info *skepv1.GitInfo, wasPaused bool) string {
	isDefault := func(w warning.Warning) bool { return w.Code == warning.VariableDefault }
	switch {
	case len(missingGrants(info)) > 0:
		return "Grant these to everyone who can push, and deploy?"
	case slices.ContainsFunc(warning.FromProto(info.GetStatus().GetPlan().GetWarnings()), isDefault):
		return "Deploy without the current values of these variables?"
	case wasPaused:
		return "The stack is paused. Resume it, and deploy?"
	}
	return ""
}

// awaitDeployKey plans again until the server accepts the deploy key, or the user wants to add it later.
func awaitDeployKey(ctx context.Context, a *cmdutil.App, info *skepv1.GitInfo) (*skepv1.GitInfo, error) {
	for needsDeployKey(info) {
		printDeployKey(a, info)
		yes, err := a.Ask("Have you added it? Answer no to do that later, without a review of the plan.")
		if err != nil || !yes {
			return info, err
		}
		info, err = control(ctx, a, &skepv1.ControlGitRequest{Stack: info.GetSource().GetStack(), Plan: true})
		if err != nil {
			return nil, err
		}
		info, err = awaitPlan(ctx, a, info)
		if err != nil {
			return nil, err
		}
	}
	return info, nil
}

func needsDeployKey(info *skepv1.GitInfo) bool {
	return info.GetPublicKey() != "" && strings.Contains(info.GetStatus().GetFetchError(), "deploy key")
}

func printDeployKey(a *cmdutil.App, info *skepv1.GitInfo) {
	a.Infof("\nAdd this deploy key to the repository, with read-only access:\n\n%s\n", info.GetPublicKey())
}

// concludeSetup waits for the check, and prints its result. It expects that the server does not know a new deploy key.
func concludeSetup(ctx context.Context, a *cmdutil.App, info *skepv1.GitInfo) error {
	info, log, err := await(ctx, a, info)
	if err != nil {
		return err
	}
	if !needsDeployKey(info) {
		return conclude(a, info, log)
	}
	printDeployKey(a, info)
	a.Infof("The next check then deploys the branch, and `skep git sync %s` does so at once.", info.GetSource().GetStack())
	return a.PrintResponse(info, nil)
}
