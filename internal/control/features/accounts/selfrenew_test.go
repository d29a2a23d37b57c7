package accounts_test

import (
	"crypto/rand"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/accounts"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestSelfRenewal(t *testing.T) {
	const life = 30 * 24 * time.Hour
	state := fixture.NewState(t, fixture.WithRoot(fixture.NewRoot(t)), fixture.SkepNode("1", api.NodeRole_MANAGER, "1.3.0", "23"))
	o, ctx := accounts.New(state, rand.Reader), t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	renew := func(with *skepv1.UserCertificateResponse) (*skepv1.UserCertificateResponse, error) {
		name := with.GetUser().GetName()
		me := wire.WithPrincipal(ctx, &skepv1.Person{Who: name, User: name, Certificate: with.GetInfo().GetDigest()})
		return o.RenewOwnCertificate(me, &skepv1.RenewOwnCertificateRequest{Csr: certificateRequest(t, 0).GetCsr()})
	}
	first, err := o.AddUser(ctx, &skepv1.AddUserRequest{Name: "ci", Stacks: []string{"shop"}, Certificate: certificateRequest(t, life)})
	must(nil, err)
	_, err = renew(first)
	fixture.WantStatus(t, err, codes.PermissionDenied, "permission denied: only an admin renews the certificate of user ci: …")

	admin, err := o.AddUser(ctx, &skepv1.AddUserRequest{Name: "alice", Role: "admin", Certificate: certificateRequest(t, life)})
	must(nil, err)
	must(renew(admin))

	must(o.ChangeUser(ctx, &skepv1.ChangeUserRequest{Name: "ci", SelfRenew: new(true)}))
	must(o.ChangeUser(ctx, &skepv1.ChangeUserRequest{Name: "ci", Role: "operator"})) // which keeps the permission
	var renewed *skepv1.UserCertificateResponse
	for range 12 { // more than a user can have: the one in use stays
		renewed, err = renew(first)
		must(nil, err)
	}
	renewed, err = renew(renewed)
	must(nil, err)
	if c := renewed.GetInfo(); c.GetEnds().AsTime().Sub(c.GetMade().AsTime()).Round(time.Minute) != life || c.GetHost() != "192.0.2.1" {
		t.Errorf("the renewed certificate is %v", c)
	}

	fresh, err := o.RenewUser(ctx, &skepv1.RenewUserRequest{Name: "ci", Revoke: true, Certificate: certificateRequest(t, life)})
	must(nil, err)
	_, err = renew(renewed)
	fixture.WantStatus(t, err, codes.PermissionDenied, "this certificate of user ci was withdrawn: …")

	must(o.RotateAuthority(ctx, new(skepv1.RotateAuthorityRequest)))
	_, err = renew(fresh)
	fixture.WantStatus(t, err, codes.PermissionDenied, "the certificate of user ci has expired: …")

	_, err = o.RenewOwnCertificate(wire.WithPrincipal(ctx, &skepv1.Person{Who: "uid=0", Role: "admin"}), nil)
	fixture.WantStatus(t, err, codes.FailedPrecondition, "uid=0 has no user certificate to renew")
}
