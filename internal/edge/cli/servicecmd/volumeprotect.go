package servicecmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func volumeProtectCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "protect [on|off]",
		Short: "Show or set whether services wait for their data by default",
		Long: `Show or set whether services wait for their data by default.

The default applies to a service that writes to a local volume with one replica, or to one volume per
slot. While it is on, such a service waits when the node of its data is down or drained. While it is
off, the service starts elsewhere on an empty volume. The label skep.stay overrides the default.

It is on unless you turn it off. A protected service also keeps waiting after its node is removed, until
you restore or release its data. Changing the setting restarts no task.`,
		Example:   `  skep volume protect on`,
		ValidArgs: []string{"on", "off"},
		Args:      cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			call := (*skepclient.Client).VolumeProtection
			if len(given) > 0 {
				if given[0] != "on" && given[0] != "off" {
					return fmt.Errorf("%q is neither on nor off", given[0])
				}
				req := &skepv1.SetVolumeProtectionRequest{On: given[0] == "on"}
				call = cmdutil.With((*skepclient.Client).SetVolumeProtection, req)
			}
			return cmdutil.Show(c.Context(), a, call, func(p *skepv1.VolumeProtection) error {
				state, affected := "on: services wait for their data by default", "This applies to"
				if !p.GetOn() {
					state, affected = "off: only services with the label skep.stay=true wait for their data", "That leaves unprotected:"
				}
				a.Infof("Protection is %s.", state)
				if len(p.GetServices()) > 0 {
					a.Infof("%s %s.", affected, phrase.Few(p.GetServices()))
				}
				return nil
			})
		},
	}
}
