package swarmcmd

import (
	"crypto/rand"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/status/notify"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func notifyRotateCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.RotateTargetRequest)
	var keyFile string
	c := &cobra.Command{
		Use:   "rotate NAME [URL]",
		Short: "Replace the URL or the signing key of a target",
		Long: `Replace the URL, the heartbeat URL or the signing key of a target. What you omit stays, and so do the
target's settings and its undelivered messages. The URL - is read from standard input. A new URL gets a
test message or a heartbeat first, and the old one stays if that fails.

With only a name, the command generates a new signing key, and prints it once.`,
		Example: `  skep notify rotate ops https://hooks.example/T0/B0/new-secret
  skep notify rotate alive --heartbeat https://monitor.example/ping/77c0
  skep notify rotate shop-team`,
		Args: cmdutil.Args(1, 2),
		RunE: func(c *cobra.Command, given []string) (err error) {
			req.Name = given[0]
			if err := notify.CheckName(req.GetName()); err != nil { // before a URL reaches the audit log
				return err
			}
			req.Url, req.Key, err = readURLAndKey(a, strings.Join(given[1:], ""), keyFile)
			if err != nil {
				return err
			}
			rotated := changedTarget{Name: req.GetName()}
			// An empty argument, as from an unset variable, does not ask for a new key.
			if len(given) == 1 && !c.Flags().Changed("key-file") && !c.Flags().Changed("heartbeat") {
				req.Key = rand.Text()
				rotated.Key = req.GetKey()
			}
			if _, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).RotateTarget, req)); err != nil {
				return err
			}
			return rotated.print(a, "updated")
		},
	}
	c.Flags().StringVar(&req.HeartbeatUrl, "heartbeat", "", "new URL that the leader requests every minute")
	c.Flags().StringVar(&keyFile, "key-file", "", "file with the new key that signs messages, or - for standard input")
	return c
}
