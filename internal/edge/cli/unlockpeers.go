package cli

import (
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
)

const unlockingPath = "/skep/v1/unlocking"

func (a *app) lockPeers() *cobra.Command {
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
		Args: args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			method, body := http.MethodPost, any(map[string]bool{"on": given[0] == "on"})
			switch given[0] {
			case "on", "off":
			case "status":
				method, body = http.MethodGet, nil
			default:
				return fmt.Errorf("%q is not on, off or status", given[0])
			}
			var answer skepv1.UnlockState
			d, data, err := a.ask(c.Context(), method, unlockingPath, nil, body, &answer)
			if err != nil {
				return err
			}
			defer d.Close() //nolint:errcheck // only idle connections
			switch {
			case a.json:
				return a.printJSON(json.RawMessage(data))
			case !answer.GetOn():
				a.say("off: managers do not unlock each other")
			default:
				a.say("on: running managers unlock restarted ones; %s can be unlocked", plural(len(answer.GetRegistered()), "manager"))
			}
			return nil
		},
	}
}
