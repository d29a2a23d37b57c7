package accounts

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// addSSOUser stores a new user with single sign-on.
func (o *Server) addSSOUser(tx *store.Tx, u *skepv1.User, req *skepv1.AddUserRequest) (*skepv1.UserCertificateResponse, error) {
	if u.GetSelfRenew() {
		return nil, errSSORenewal(u)
	}
	if err := signin.SetRule(tx.Snapshot(), o.random, u, req.GetSso()); err != nil {
		return nil, err
	}
	return o.describeLogin(tx, u, req.GetCertificate())
}

// describeLogin returns the content of a login file, and stores the user with the file's address. The managers therefore
// listen there while no one is signed in.
func (o *Server) describeLogin(tx *store.Tx, u *skepv1.User, req *skepv1.CertificateRequest) (*skepv1.UserCertificateResponse, error) {
	if len(req.GetCsr()) > 0 || req.GetLink() != "" || req.GetLife() != nil {
		return nil, model.Invalidf("user %s gets certificates only by single sign-on: "+
			"write a login file with `skep user renew %[1]s` of a current client", u.GetName())
	}
	if err := checkAddress(tx.Snapshot(), u, req); err != nil {
		return nil, err
	}
	root, err := users.NeedAuthority(tx, o.random, tx.Now())
	if err != nil {
		return nil, err
	}
	address := newAddress(tx, req)
	addresses := slices.DeleteFunc(u.GetCertificates(), func(c *skepv1.UserCertificate) bool {
		return c.GetHost() == address.GetHost() && c.GetPort() == address.GetPort()
	})
	addresses = append(addresses, address)
	u.Certificates = addresses[max(0, len(addresses)-maxUserCertificates):]
	return &skepv1.UserCertificateResponse{
		Authority: root.CertPEM, Info: address, User: u, Provider: signin.ProviderOf(tx.Snapshot(), u), Warnings: signin.Warnings(u.GetSso()),
	}, users.Put(tx, o.random, u)
}

// changeRule applies the rule of a ChangeUserRequest, which may be nil.
func (o *Server) changeRule(ctx context.Context, s *store.Snapshot, u *skepv1.User, given *skepv1.SignInRule) error {
	if given == nil {
		return nil
	}
	if err := checkNotSelf(ctx, u.GetName(), "change the claims of"); err != nil {
		return err
	}
	rule := &skepv1.SignInRule{Provider: cmp.Or(given.GetProvider(), u.GetSso().GetProvider()), Claims: given.GetClaims()}
	return signin.SetRule(s, o.random, u, rule)
}

// signedIn returns the identities of a user's valid sessions, sorted.
func signedIn(s *store.Snapshot, u *skepv1.User) []string {
	var identities []string
	for _, session := range signin.Active(s, u, time.Now()) {
		identities = append(identities, session.GetIdentity())
	}
	slices.Sort(identities)
	return identities
}

func errSSORenewal(u *skepv1.User) error {
	return model.Errorf(model.Precondition,
		"user %s has single sign-on, whose certificates cannot renew themselves: `skep login` gets a new one", u.GetName())
}
