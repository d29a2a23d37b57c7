package cmdutil

import (
	"context"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/printable"
)

// expiryTimeout bounds the request that the warning needs.
const expiryTimeout = 3 * time.Second

// warnOfExpiry warns a user whose certificate expires soon. Only then does it cost a request.
func (a *App) warnOfExpiry(ctx context.Context) {
	if a.conn == nil {
		return
	}
	e, err := a.resolveHost() // the command may have renewed the certificate
	if err != nil || !e.expiresSoon(time.Now()) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, expiryTimeout)
	defer cancel()
	me, err := skepclient.New(a.conn).WhoAmI(ctx)
	if err == nil && me.GetUser() != "" && me.GetIdentity() == "" { // a sign-in is meant to be short
		a.Warn(expiryText(me, e.path))
	}
}

// expiresSoon reports whether an endpoint has a certificate of which the status warns admins.
func (e Endpoint) expiresSoon(now time.Time) bool {
	config, err := e.tlsConfig()
	if err != nil || config == nil || len(config.Certificates) == 0 {
		return false
	}
	cert, err := x509.ParseCertificate(config.Certificates[0].Certificate[0])
	return err == nil && users.ExpiresSoon(cert.NotBefore.Add(pki.UserBackdating), cert.NotAfter, now)
}

// expiryText returns the warning for a user. file is empty for a docker context.
func expiryText(me *skepv1.WhoAmI, file string) string {
	when := me.GetEnds().AsTime().Local().Format("2006-01-02 at 15:04")
	text := fmt.Sprintf("the certificate of user %s expires on %s: ", me.GetUser(), when)
	switch {
	case !me.GetCanRenew():
		return text + "ask an admin for a new file from `skep user renew " + me.GetUser() + "`"
	case file == "":
		return text + "renew it before that with `skep user renew`"
	}
	return text + "renew it before that with `skep --host " + printable.Command(file) + " user renew`, which rewrites that file"
}
