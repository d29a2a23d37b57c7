package swarmcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func lockPeers(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:       "peers on|off|status",
		Short:     "Let running managers unlock restarted ones",
		ValidArgs: []string{"on", "off", "status"},
		Long: `Let running managers unlock a restarted one, so that the key does not have to be entered manually.
This is off by default. Each manager stores an unencrypted credential on its disk. When it restarts, a
quorum of managers accepts the credential once, only from that manager's address, and sends the unlock
key.

This protects a disk that was copied or removed from the network. It does not protect against an
attacker who has the disk and can use the manager's address. If that may have happened, remove the
node immediately or rotate the unlock key.`,
		Example: `  skep lock peers on
  skep lock peers status`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			r := cmdutil.With((*skepclient.Client).SetPeerUnlock, &skepv1.ConfigureUnlockRequest{On: given[0] == "on"})
			switch given[0] {
			case "on", "off":
			case "status":
				r = (*skepclient.Client).PeerUnlock
			default:
				return fmt.Errorf("%q is not on, off or status", given[0])
			}
			return cmdutil.Show(c.Context(), a, r, func(answer *skepv1.UnlockState) error {
				if !answer.GetOn() {
					a.Infof("off: managers do not unlock each other")
				} else {
					a.Infof("on: running managers unlock restarted ones; %s can be unlocked", phrase.Plural(len(answer.GetRegistered()), "manager"))
				}
				return nil
			})
		},
	}
}
