package servicecmd

import (
	"context"
	"fmt"
	"net/http"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// This file keeps a deployment by hand from replacing the commit of a git branch unnoticed.

// gitConnection returns the git connection of a stack, or nil if it has none.
func gitConnection(ctx context.Context, skep *skepclient.Client, stack string) (*skepv1.GitInfo, error) {
	list, err := skep.ListGit(ctx, stack)
	switch {
	case deploy.HasStatus(err, http.StatusNotFound):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("check whether stack %s follows a git branch: %w", stack, err)
	case len(list.GetStacks()) == 0:
		return nil, nil
	}
	return list.GetStacks()[0], nil
}

// checkBranch warns if the stack follows a branch. If its connection is protected, it also needs the user's consent.
func (r *deployRun) checkBranch() error {
	info, stack := r.connections[r.stack.Name], r.stack.Name
	if info == nil {
		return nil
	}
	follows := gitsource.Follows(info.GetSource())
	text := "warning: " + follows + ", and its next commit replaces this deployment"
	needsConsent := info.GetProtect() && !r.o.overridesGit
	switch {
	case !info.GetProtect() && !r.o.overridesGit:
		text += ". " + gitsource.ProtectAdvice(stack)
	case needsConsent && r.o.DryRun:
		text += ". Deploying by hand needs a confirmation, or --override-git"
	case needsConsent:
		if err := r.confirmOverride(follows); err != nil {
			return err
		}
	}
	r.warn(warning.Other, text)
	return nil
}

func (r *deployRun) confirmOverride(follows string) error {
	if r.a.Interactive() {
		if yes, err := r.a.Ask("The " + follows + ". Deploy your files in its place?"); yes || err != nil {
			return err
		}
	}
	return fmt.Errorf("%s, so nothing was changed: push a commit, choose another stack with --name, or add --override-git", follows)
}
