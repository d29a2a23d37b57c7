package gitcmd

import (
	"crypto/rand"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func hookCommand(a *cmdutil.App) *cobra.Command {
	var off bool
	c := &cobra.Command{
		Use:   "hook STACK",
		Short: "Create a webhook, so that a push is deployed at once",
		Long: `Print a secret URL to add as a push webhook at the git host. A POST request to it makes the stack
check its branch, at most every five seconds. It cannot choose a commit or retry a failed one. The regular
checks continue.

The URL is at the name of skep ui serve. It is shown only once, and replaces the stack's previous URL.`,
		Example: `  skep git hook shop
  skep git hook shop --off`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			req, secret := &skepv1.SetGitHookRequest{Stack: given[0]}, rand.Text()
			if !off {
				req.Digest = gitsource.HookDigest(secret)
			}
			resp, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).SetGitHook, req))
			if err != nil {
				return err
			}
			if !off {
				resp.Url += secret
			}
			return printHook(a, given[0], resp)
		},
	}
	c.Flags().BoolVar(&off, "off", false, "remove the webhook")
	return c
}

func printHook(a *cmdutil.App, stack string, hook *skepv1.SetGitHookResponse) error {
	if a.JSON {
		return a.PrintJSON(map[string]any{"stack": stack, "url": hook.GetUrl(), "warnings": append([]string{}, hook.GetWarnings()...)})
	}
	if hook.GetUrl() == "" {
		a.Infof("stack %s has no webhook; its regular checks continue", stack)
		return nil
	}
	a.Infof("Add this URL to the repository as a webhook for push events. It needs no secret, and takes any content type:\n\n    %s\n",
		hook.GetUrl())
	for _, w := range hook.GetWarnings() {
		a.Infof("warning: %s", w)
	}
	return nil
}
