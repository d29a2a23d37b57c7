package accesscmd

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// renewOwn renews the certificate that the app connects with. It keeps the key, so that replacing one file completes the
// renewal.
func renewOwn(ctx context.Context, a *cmdutil.App) error {
	keyPEM, store, err := a.OwnKey()
	if err != nil {
		return err
	}
	key, err := pki.ParseKey(keyPEM)
	if err != nil {
		return err
	}
	csr, err := pki.NewCSR(rand.Reader, key)
	if err != nil {
		return err
	}
	answer, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).RenewOwnCertificate, &skepv1.RenewOwnCertificateRequest{Csr: csr}))
	if err != nil {
		return err
	}
	path, err := store(answer.GetCertificate())
	if err != nil {
		return fmt.Errorf("%w: your old certificate stays valid until it expires", err)
	}
	name, ends := answer.GetUser().GetName(), answer.GetInfo().GetEnds().AsTime()
	if a.JSON {
		return a.PrintJSON(map[string]string{"user": name, "file": path, "ends": ends.Format(time.RFC3339)})
	}
	a.Infof("The certificate of %s in %s is valid until %s.", name, path, ends.Local().Format(time.DateOnly))
	return nil
}
