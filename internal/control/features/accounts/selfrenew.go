package accounts

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// RenewOwnCertificate gives the calling user another certificate like the one that the call presents. It is recorded with
// the user's others, so revoking those revokes it too.
func (o *Server) RenewOwnCertificate(ctx context.Context, req *skepv1.RenewOwnCertificateRequest) (*skepv1.UserCertificateResponse, error) {
	var resp *skepv1.UserCertificateResponse
	me := wire.PrincipalOf(ctx)
	// No scope includes the records of users, and the call changes only the caller's.
	_, err := o.state.Unscoped().Update(ctx, func(tx *store.Tx) error {
		access, err := users.AccessOf(tx.Snapshot(), me)
		if err != nil {
			return err
		}
		u := users.Find(tx.Snapshot(), me.GetUser())
		presented := users.CertificateOf(u, me.GetCertificate())
		switch {
		case u.GetSso() != nil:
			return errSSORenewal(u)
		case presented == nil || presented.GetLink() != "" || me.GetTask() != "":
			return model.Errorf(model.Precondition, "%s has no user certificate to renew", me.GetWho())
		case !u.GetSelfRenew() && access.Role != users.Admin: // who can renew any certificate
			return model.Errorf(model.Denied, "permission denied: only an admin renews the certificate of user %s: "+
				"ask for a new file (skep user renew %[1]s), or for the permission (skep user set %[1]s --self-renew)", u.GetName())
		case !presented.GetEnds().AsTime().After(tx.Now()):
			return model.Errorf(model.Denied, "the certificate of user %s has expired: ask an admin for a new file (skep user renew %[1]s)",
				u.GetName())
		}
		// The oldest certificates make room, and the caller still needs this one if the response is lost.
		others := slices.DeleteFunc(u.GetCertificates(), func(c *skepv1.UserCertificate) bool { return c == presented })
		u.Certificates = slices.Concat(others, []*skepv1.UserCertificate{presented})
		life := presented.GetEnds().AsTime().Sub(presented.GetMade().AsTime()).Round(time.Minute)
		want := &skepv1.CertificateRequest{Csr: req.GetCsr(), Life: durationpb.New(life), Manager: presented.GetHost()}
		if others := presented.GetOtherHosts(); len(others) > 0 {
			want.Manager = others[0]
		}
		keepAddress(want, presented)
		resp, err = o.certify(tx, u, want)
		return err
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// checkSelfRenew rejects the permission to renew where it cannot work.
func checkSelfRenew(u *skepv1.User, link bool) error {
	switch {
	case !u.GetSelfRenew():
		return nil
	case u.GetSso() != nil:
		return errSSORenewal(u)
	case link:
		return model.Invalidf("user %s has a link, which cannot be renewed", u.GetName())
	}
	return nil
}
