package accounts

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/policyedit"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/idp"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// usersPort is the default port of the users' API on managers.
	usersPort = ports.Users
	// maxUserLife is the longest that a user's certificate is valid.
	maxUserLife = 730 * 24 * time.Hour
	// minLinkLife and maxLinkLife are how long a link for browsers can be valid.
	minLinkLife, maxLinkLife = time.Minute, 90 * 24 * time.Hour
	// maxUserCertificates limits the valid certificates of one user. The oldest are revoked first.
	maxUserCertificates = 10
)

// Server manages the swarm's users. It implements skepv1.PeopleServer.
type Server struct {
	skepv1.UnimplementedPeopleServer

	state    txn.State
	random   io.Reader
	verifier idp.Verifier
}

// New returns a Server that takes ids and keys from random.
func New(all replica.State, random io.Reader) *Server {
	return &Server{state: txn.New(all), random: random}
}

// ListUsers describes all users, by name.
func (o *Server) ListUsers(ctx context.Context, _ *skepv1.ListUsersRequest) (*skepv1.ListUsersResponse, error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.ListUsersResponse)
	for r := range s.Resources() {
		if u := users.Read(r); u != nil {
			resp.Users = append(resp.Users, &skepv1.UserInfo{User: u, Created: r.GetMeta().GetCreatedAt(), SignedIn: signedIn(s, u)})
		}
	}
	slices.SortFunc(resp.GetUsers(), func(a, b *skepv1.UserInfo) int { return cmp.Compare(a.GetUser().GetName(), b.GetUser().GetName()) })
	return resp, nil
}

// AddUser makes a user with a first certificate.
func (o *Server) AddUser(ctx context.Context, req *skepv1.AddUserRequest) (*skepv1.UserCertificateResponse, error) {
	u := &skepv1.User{
		Name: req.GetName(), Role: cmp.Or(req.GetRole(), users.Viewer.String()), Stacks: req.GetStacks(), Teams: req.GetTeams(),
		MadeBy: policyedit.Author(ctx), SelfRenew: req.GetSelfRenew(),
	}
	if err := users.Check(u); err != nil {
		return nil, wire.ToStatus(err)
	}
	var resp *skepv1.UserCertificateResponse
	err := o.change(ctx, func(tx *store.Tx) (err error) {
		if err := removeEndedLinks(tx); err != nil {
			return err
		}
		if err := cmp.Or(checkScope(tx.Snapshot(), u), checkSelfRenew(u, req.GetCertificate().GetLink() != "")); err != nil {
			return err
		}
		owners, had := teams.Of(tx.Snapshot()), users.Find(tx.Snapshot(), u.GetName())
		switch {
		case users.LinkOf(had) != nil:
			return model.Errorf(model.Exists, "%s has a link: `skep ui link rm %s` removes it, so that you can make another",
				had.GetName(), had.GetName())
		case had != nil:
			return model.Errorf(model.Exists,
				"user %s exists: `skep user renew %s` makes another file, `skep user set %s` changes what the user may do",
				had.GetName(), had.GetName(), had.GetName())
		}
		switch {
		case req.GetSso() != nil:
			resp, err = o.addSSOUser(tx, model.Clone(u), req)
		case req.GetCertificate().GetLink() != "":
			resp, err = o.link(tx, model.Clone(u), req.GetCertificate())
		default:
			resp, err = o.certify(tx, model.Clone(u), req.GetCertificate())
		}
		if err != nil {
			return err
		}
		return swarmpolicy.CheckTransfers(tx.Snapshot(), owners)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// ChangeUser changes the role, the scope or the sign-in rule of a user.
func (o *Server) ChangeUser(ctx context.Context, req *skepv1.ChangeUserRequest) (*skepv1.ChangeUserResponse, error) {
	resp := new(skepv1.ChangeUserResponse)
	err := o.change(ctx, func(tx *store.Tx) error {
		u := users.Find(tx.Snapshot(), req.GetName())
		if u == nil {
			return users.NotFound(req.GetName())
		}
		u.Role = cmp.Or(req.GetRole(), u.GetRole())
		if err := checkNotSelf(ctx, u.GetName(), "demote"); err != nil && u.GetRole() != users.Admin.String() {
			return err
		}
		if err := o.changeRule(ctx, tx.Snapshot(), u, req.GetSso()); err != nil {
			return err
		}
		if req.SelfRenew != nil {
			u.SelfRenew = req.GetSelfRenew()
		}
		if req.GetSetStacks() {
			u.Stacks, u.Teams = req.GetStacks(), req.GetTeams()
		}
		if err := cmp.Or(users.Check(u), checkScope(tx.Snapshot(), u), checkSelfRenew(u, users.LinkOf(u) != nil)); err != nil {
			return err
		}
		resp.User = u
		owners := teams.Of(tx.Snapshot())
		if err := users.Put(tx, o.random, u); err != nil {
			return err
		}
		kept, err := swarmpolicy.KeepStacks(tx, o.random, owners)
		if err != nil {
			return err
		}
		resp.Kept = kept
		return swarmpolicy.CheckTransfers(tx.Snapshot(), owners)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// RenewUser gives a user another certificate, or with single sign-on another login file.
func (o *Server) RenewUser(ctx context.Context, req *skepv1.RenewUserRequest) (*skepv1.UserCertificateResponse, error) {
	var resp *skepv1.UserCertificateResponse
	err := o.change(ctx, func(tx *store.Tx) (err error) {
		u := users.Find(tx.Snapshot(), req.GetName())
		if u == nil {
			return users.NotFound(req.GetName())
		}
		if users.LinkOf(u) != nil || req.GetCertificate().GetLink() != "" {
			return model.Invalidf("user %s: a link cannot be renewed, nor take the place of a file: "+
				"remove it, and add another one with `skep ui link add`", u.GetName())
		}
		want := model.Clone(req.GetCertificate())
		if last := len(u.GetCertificates()) - 1; last >= 0 && want != nil {
			keepAddress(want, u.GetCertificates()[last])
		}
		if req.GetRevoke() {
			if err := checkNotSelf(ctx, u.GetName(), "revoke"); err != nil {
				return err
			}
			if err := o.revoke(u); err != nil {
				return err
			}
		}
		if u.GetSso() != nil {
			resp, err = o.describeLogin(tx, u, want)
		} else {
			resp, err = o.certify(tx, u, want)
		}
		return err
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// revoke revokes all certificates of a user. Login files have none, and stay valid.
func (o *Server) revoke(u *skepv1.User) error {
	if u.GetSso() != nil {
		return signin.Revoke(u, o.random)
	}
	u.Certificates = nil
	return nil
}

// RotateAuthority replaces the CA that signs users' certificates, for when its key may be compromised. This invalidates
// all users' credential files, and the manager certificates signed by the old CA. Links remain valid.
func (o *Server) RotateAuthority(ctx context.Context, req *skepv1.RotateAuthorityRequest) (*skepv1.RotateAuthorityResponse, error) {
	if req.GetDryRun() {
		s, err := o.state.Read(ctx)
		if err != nil {
			return nil, wire.ToStatus(err)
		}
		root, err := users.Authority(s)
		if err != nil {
			return nil, wire.ToStatus(err)
		}
		resp := &skepv1.RotateAuthorityResponse{Users: withFiles(s, time.Now())}
		if root != nil {
			resp.Authority = root.CertPEM
		}
		return resp, nil
	}
	if err := users.CheckRotation(wire.PrincipalOf(ctx).GetUser()); err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.RotateAuthorityResponse)
	err := o.change(ctx, func(tx *store.Tx) error {
		if root, err := users.Authority(tx.Snapshot()); root == nil || err != nil {
			return cmp.Or(err, model.Errorf(model.Precondition, "the swarm has no user CA yet: it is created with the first user"))
		}
		resp.Users = withFiles(tx.Snapshot(), tx.Now())
		for _, u := range users.Users(tx.Snapshot()) {
			if users.LinkOf(u) != nil {
				continue
			}
			for _, c := range u.GetCertificates() { // expire but keep them: the next renewal reuses their host and port
				if c.GetEnds().AsTime().After(tx.Now()) {
					c.Ends = timestamppb.New(tx.Now())
				}
			}
			if err := signin.Revoke(u, o.random); err != nil {
				return err
			}
			if err := users.Put(tx, o.random, u); err != nil {
				return err
			}
		}
		root, err := users.NewAuthority(tx, o.random, tx.Now())
		if err != nil {
			return err
		}
		resp.Authority = root.CertPEM
		return nil
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// withFiles returns the names of the users who have a valid credential file.
func withFiles(s *store.Snapshot, now time.Time) []string {
	var names []string
	for _, u := range users.Users(s) {
		if users.HasValidFile(u, now) {
			names = append(names, u.GetName())
		}
	}
	return names
}

// RemoveUser deletes a user.
func (o *Server) RemoveUser(ctx context.Context, req *skepv1.RemoveUserRequest) (*skepv1.RemoveUserResponse, error) {
	if err := checkNotSelf(ctx, req.GetName(), "remove"); err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.RemoveUserResponse)
	err := o.change(ctx, func(tx *store.Tx) error {
		owners := teams.Of(tx.Snapshot())
		err := users.Remove(tx, req.GetName())
		if err == nil {
			resp.Created = createdBy(tx.Snapshot(), req.GetName(), tx.Now())
			resp.Kept, err = swarmpolicy.KeepStacks(tx, o.random, owners)
		}
		return err
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// change runs fn in a transaction, after checking in the same transaction that the caller may manage users.
func (o *Server) change(ctx context.Context, fn func(*store.Tx) error) error {
	return o.state.Update(ctx, func(tx *store.Tx) error {
		if tx.Snapshot().Cluster() == nil {
			return model.ErrNoLeader
		}
		access, err := users.AccessOf(tx.Snapshot(), wire.PrincipalOf(ctx))
		if err != nil {
			return err
		}
		if access.Role < users.Admin || !access.Scope.Whole() {
			return model.Errorf(model.Denied, "permission denied: %s has the role %s, but only an admin changes users",
				wire.PrincipalOf(ctx).GetWho(), access.Role)
		}
		return fn(tx)
	})
}

// checkNotSelf rejects a change that would end the caller's own access, and with it the connection for the response. It
// also keeps the last admin from locking everyone out.
func checkNotSelf(ctx context.Context, name, verb string) error {
	if me := wire.PrincipalOf(ctx).GetUser(); me != "" && strings.EqualFold(me, name) {
		return model.Errorf(model.Precondition,
			"user %s: you cannot %s yourself: ask another admin, or run the command on a manager's local socket", me, verb)
	}
	return nil
}

// checkScope rejects a user whose teams do not exist.
func checkScope(s *store.Snapshot, u *skepv1.User) error {
	for _, team := range u.GetTeams() {
		if users.TeamNamed(s.Policy(), team) == nil {
			return teams.NotFound(team)
		}
	}
	return nil
}

// certify issues another certificate to a user, and stores the user.
func (o *Server) certify(tx *store.Tx, u *skepv1.User, req *skepv1.CertificateRequest) (*skepv1.UserCertificateResponse, error) {
	life := req.GetLife().AsDuration()
	if life < time.Hour || life > maxUserLife {
		return nil, model.Invalidf("a user's certificate is valid for at least an hour and at most %d days, not %s",
			int(maxUserLife.Hours()/24), life)
	}
	if err := checkAddress(tx.Snapshot(), u, req); err != nil {
		return nil, err
	}
	root, err := users.NeedAuthority(tx, o.random, tx.Now())
	if err != nil {
		return nil, err
	}
	certPEM, cert, err := root.IssueUser(o.random, tx.Now(), req.GetCsr(), u.GetName(), life)
	if err != nil {
		return nil, err
	}
	info := newAddress(tx, req)
	info.Digest, info.Ends = pki.Digest(cert), timestamppb.New(cert.NotAfter)
	u.Certificates = slices.DeleteFunc(u.GetCertificates(),
		func(c *skepv1.UserCertificate) bool { return c.GetEnds().AsTime().Before(tx.Now()) })
	u.Certificates = append(u.Certificates, info)
	if over := len(u.GetCertificates()) - maxUserCertificates; over > 0 {
		u.Certificates = u.GetCertificates()[over:]
	}
	return &skepv1.UserCertificateResponse{Certificate: certPEM, Authority: root.CertPEM, Info: info, User: u}, users.Put(tx, o.random, u)
}

// Problems reports, to admins only, which users need a new certificate.
func Problems(ctx context.Context, s *store.Snapshot) (list []*skepv1.Problem) {
	if access, err := users.AccessOf(s, wire.PrincipalOf(ctx)); err != nil || access.Role < users.Admin {
		return nil
	}
	now := time.Now()
	var ended, ending []string
	for _, u := range users.Users(s) {
		switch {
		case users.LinkOf(u) != nil: // links are meant to expire
		case u.GetSso() != nil: // login files do not expire
		case len(u.GetCertificates()) == 0: // a policy file added the user
		case !users.Ends(u).After(now):
			ended = append(ended, u.GetName())
		case users.EndsSoon(u, now):
			ending = append(ending, u.GetName())
		}
	}
	t := health.Type{Code: problemcode.UserCertificate, Severity: health.Soon, Kind: health.OfSwarm}
	if len(ended) > 0 {
		list = t.Plain("the certificates of "+health.FewOf(ended)+" have expired",
			"create new files with `skep user renew`, or remove unneeded users with `skep user rm`")
	}
	if len(ending) > 0 {
		list = append(list, t.Plain("the certificates of "+health.FewOf(ending)+" expire soon", "create new files with `skep user renew`")...)
	}
	return list
}
