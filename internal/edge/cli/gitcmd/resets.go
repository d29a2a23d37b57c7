package gitcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// confirmResets returns the connection that `skep git add` replaces, or nil, once its omitted settings may be reset.
func confirmResets(c *cobra.Command, a *cmdutil.App, req *skepv1.PutGitRequest, yes bool) (was *skepv1.GitInfo, _ error) {
	stack := req.GetSource().GetStack()
	list, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).ListGit, stack))
	if err != nil && deploy.Transient(err) { // the stack is new, or the next request reports the error
		return nil, err
	}
	for _, was = range list.GetStacks() {
		if err := a.ConfirmResets(c, "stack "+stack, !yes, settingsOf(was.GetSource())); err != nil && req.GetToken() != "" {
			return nil, fmt.Errorf("%w\nTo replace only the token, run `skep git rotate %s --token-file FILE`", err, stack)
		} else if err != nil {
			return nil, err
		}
	}
	return was, nil
}

// settingsOf returns the settings of a source that `skep git add` does not keep.
func settingsOf(s *skepv1.GitSource) []cmdutil.Setting {
	every, timeout := s.GetEvery().AsDuration(), s.GetTimeout().AsDuration()
	return []cmdutil.Setting{
		{Flag: "branch", IsSet: s.GetBranch() != "", Values: []string{s.GetBranch()}, Reset: "--branch="},
		{Flag: "path", IsSet: s.GetPath() != "", Values: []string{s.GetPath()}, Reset: "--path="},
		{Flag: "file", IsSet: len(s.GetFiles()) > 0, Values: s.GetFiles(), Reset: "--file="},
		{Flag: "watch", IsSet: len(s.GetWatch()) > 0, Values: s.GetWatch()},
		{Flag: "profile", IsSet: len(s.GetProfiles()) > 0, Values: s.GetProfiles()},
		{Flag: "every", IsSet: every != gitsource.DefaultEvery, Values: []string{every.String()}},
		// Before version 1.2.0, the default was stored.
		{Flag: "timeout", IsSet: timeout != 0 && timeout != deploy.DefaultTimeout, Values: []string{timeout.String()}},
		{Flag: "prune", IsSet: s.GetPrune()},
		{Flag: "build", IsSet: s.GetBuild()},
	}
}
