package gitcmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// keepSettings gives a source the settings of the stack's connection whose flags were omitted. It returns that connection,
// or nil if there is none.
func keepSettings(c *cobra.Command, a *cmdutil.App, source *skepv1.GitSource) (*skepv1.GitInfo, error) {
	list, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).ListGit, source.GetStack()))
	if err != nil && deploy.Transient(err) { // otherwise the stack is new, or the next request reports the error
		return nil, err
	}
	if len(list.GetStacks()) == 0 {
		return nil, nil //nolint:nilnil // there is none
	}
	was := list.GetStacks()[0].GetSource()
	cmdutil.Keep(c, "branch", &source.Branch, was.GetBranch())
	cmdutil.Keep(c, "path", &source.Path, was.GetPath())
	cmdutil.Keep(c, "file", &source.Files, was.GetFiles())
	cmdutil.Keep(c, "watch", &source.Watch, was.GetWatch())
	cmdutil.Keep(c, "profile", &source.Profiles, was.GetProfiles())
	cmdutil.Keep(c, "every", &source.Every, was.GetEvery())
	cmdutil.Keep(c, "timeout", &source.Timeout, was.GetTimeout())
	cmdutil.Keep(c, "prune", &source.Prune, was.GetPrune())
	cmdutil.Keep(c, "build", &source.Build, was.GetBuild())
	return list.GetStacks()[0], nil
}
