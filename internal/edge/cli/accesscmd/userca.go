package accesscmd

import (
	"errors"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func userCACommand(a *cmdutil.App) *cobra.Command {
	var rotate bool
	c := &cobra.Command{
		Use:   "ca",
		Short: "Show or replace the CA that signs user certificates",
		Long: `Show the CA that signs user certificates, and the users who have a file issued by it. It is separate
from the node CA, which skep ca shows.

--rotate replaces the CA. Do this if its key may be compromised, through access to the disk of an
unlocked manager or to a backup and its key. All user files are revoked immediately, so each user
needs a new one from skep user renew. Login files must be renewed too, and the audience of ID tokens
changes. Web UI links stay valid, and running workloads are not affected. Run it on a manager or over
SSH: with a user's file it is refused, because it would lock you out.`,
		Example: `  skep user ca

  # Replace it, then issue a new file for each user
  skep user ca --rotate
  skep user renew alice`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			req := &skepv1.RotateAuthorityRequest{DryRun: !rotate}
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).RotateUserCA, req),
				func(answer *skepv1.RotateAuthorityResponse) error {
					if len(answer.GetAuthority()) == 0 {
						a.Infof("This swarm has no users yet, so it has no user CA.")
						return nil
					}
					certs, err := pki.ParseCerts(answer.GetAuthority())
					if err != nil || len(certs) == 0 {
						return errors.Join(errors.New("the answer has no certificate"), err)
					}
					users := strings.Join(answer.GetUsers(), ", ")
					switch {
					case !rotate:
						a.Infof("The user CA has the SHA-256 %s and is valid until %s.", pki.Digest(certs[0]),
							certs[0].NotAfter.Local().Format(time.DateOnly))
						if users != "" {
							a.Infof("With --rotate, these users would need new files: %s", users)
						}
					case users == "":
						a.Infof("The user CA was replaced. No user had a valid file.")
					default:
						a.Infof("The user CA was replaced. These users need new files from `skep user renew NAME`: %s", users)
					}
					return nil
				})
		},
	}
	c.Flags().BoolVar(&rotate, "rotate", false, "replace the CA, which revokes the files of all users")
	return c
}
