package accounts_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/accounts"
	"github.com/skep-dev/skep/internal/control/features/tokens"
	"github.com/skep-dev/skep/internal/control/insight"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func certificateRequest(t *testing.T, life time.Duration) *skepv1.CertificateRequest {
	t.Helper()
	key, err := pki.NewKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	csr, err := pki.NewCSR(rand.Reader, key)
	if err != nil {
		t.Fatal(err)
	}
	return &skepv1.CertificateRequest{Csr: csr, Life: durationpb.New(life), Host: "192.0.2.1"}
}

func TestUserLifecycle(t *testing.T) {
	const quarter = 90 * 24 * time.Hour
	state := fixture.NewState(t, fixture.WithRoot(fixture.NewRoot(t)), fixture.SkepNode("1", api.NodeRole_MANAGER, "1.3.0", "23"))
	o, ctx := accounts.New(state, rand.Reader), t.Context()
	alice := func() *skepv1.AddUserRequest {
		return &skepv1.AddUserRequest{
			Name: "alice", Role: "operator", Stacks: []string{"shop", "blog", "Shop"}, Certificate: certificateRequest(t, quarter),
		}
	}
	for name, c := range map[string]struct {
		change func(*skepv1.AddUserRequest)
		want   string
	}{
		"name":    {func(r *skepv1.AddUserRequest) { r.Name = "a b" }, `user "a b": a name has …`},
		"role":    {func(r *skepv1.AddUserRequest) { r.Role = "emperor" }, `user alice: there is no role "emperor": …`},
		"none":    {func(r *skepv1.AddUserRequest) { r.Role = "none" }, `user alice: there is no role "none": …`},
		"admin":   {func(r *skepv1.AddUserRequest) { r.Role = "admin" }, "user alice: an admin is root on every node, …"},
		"pattern": {func(r *skepv1.AddUserRequest) { r.Stacks = []string{"shop*"} }, `user alice: "shop*" is not a valid stack name: …`},
		"empty":   {func(r *skepv1.AddUserRequest) { r.Stacks = []string{""} }, `user alice: "" is not a valid stack name: …`},
		"life":    {func(r *skepv1.AddUserRequest) { r.Certificate.Life = nil }, "a user's certificate is valid for at least an hour …"},
		"long": {
			func(r *skepv1.AddUserRequest) { r.Certificate = certificateRequest(t, 20*quarter) },
			"a user's certificate is valid for at least an hour …",
		},
		"host": {func(r *skepv1.AddUserRequest) { r.Certificate.Host = "" }, "user alice: missing the host name or address …"},
		"address": {
			func(r *skepv1.AddUserRequest) { r.Certificate.Host = "bär.test:1" },
			`user alice: "bär.test:1" is not a valid manager host name or address: …`,
		},
		"port":    {func(r *skepv1.AddUserRequest) { r.Certificate.Port = 70000 }, "invalid port 70000"},
		"csr":     {func(r *skepv1.AddUserRequest) { r.Certificate.Csr = []byte("x") }, "not a PEM certificate request"},
		"missing": {func(r *skepv1.AddUserRequest) { r.Certificate = nil }, "a user's certificate is valid for at least an hour …"},
	} {
		req := alice()
		c.change(req)
		if _, err := o.AddUser(ctx, req); err == nil {
			t.Errorf("%s: no error", name)
		} else {
			fixture.WantStatus(t, err, codes.InvalidArgument, c.want)
		}
	}
	if list, err := o.ListUsers(ctx, nil); err != nil || len(list.GetUsers()) != 0 {
		t.Fatalf("refused users are there: %v, %v", list, err)
	}

	made, err := o.AddUser(ctx, alice())
	if err != nil {
		t.Fatal(err)
	}
	if got := made.GetUser().GetStacks(); len(got) != 2 || made.GetInfo().GetPort() != 2376 {
		t.Errorf("%v", made)
	}
	_, err = o.AddUser(ctx, alice())
	fixture.WantStatus(t, err, codes.AlreadyExists, "user alice exists: …")
	cert, err := pki.ParseCerts(made.GetCertificate())
	if err != nil || cert[0].Subject.CommonName != "alice" || pki.Digest(cert[0]) != made.GetInfo().GetDigest() {
		t.Errorf("%v, %v", cert, err)
	}

	// The key of the authority leaves by no list, and nothing else has it.
	root, err := users.Authority(state.View())
	if err != nil {
		t.Fatal(err)
	}
	all, err := ops.New(ops.Config{State: state}).ListResources(ctx, new(api.ListResourcesRequest))
	if err != nil || !strings.Contains(all.String(), model.UserAuthorityKind) {
		t.Fatal(all, err)
	}
	for _, m := range []proto.Message{all, made} {
		if data, err := proto.Marshal(m); err != nil || bytes.Contains(data, root.KeyPEM) || bytes.Contains(data, []byte("PRIVATE KEY")) {
			t.Errorf("a %T has a private key, %v", m, err)
		}
	}

	// Who changes users is looked up inside the write.
	as := func(user string, info *skepv1.UserCertificate) (err error) {
		_, err = o.ChangeUser(wire.WithPrincipal(ctx,
			&skepv1.Person{Who: "user " + user, Role: "admin", User: user, Certificate: info.GetDigest()}),
			&skepv1.ChangeUserRequest{Name: "alice", Role: "viewer"})
		return err
	}
	fixture.WantStatus(t, as("alice", made.GetInfo()), codes.PermissionDenied,
		"permission denied: user alice has the role operator, but only an admin changes users")
	fixture.WantStatus(t, as("bob", made.GetInfo()), codes.PermissionDenied, "user bob was removed from this swarm: …")
	bob, err := o.AddUser(ctx, &skepv1.AddUserRequest{Name: "bob", Role: "admin", Certificate: certificateRequest(t, time.Hour)})
	if err != nil {
		t.Fatal(err)
	}
	if err := as("bob", bob.GetInfo()); err != nil {
		t.Error(err)
	}
	if u := users.Find(state.View(), "alice"); u.GetRole() != "viewer" || len(u.GetStacks()) != 2 {
		t.Errorf("%v", u)
	}

	// Certificates add up to ten, until they are revoked.
	for range 11 {
		made, err = o.RenewUser(ctx, &skepv1.RenewUserRequest{Name: "alice", Certificate: certificateRequest(t, quarter)})
		if err != nil {
			t.Fatal(err)
		}
	}
	if got := made.GetUser().GetCertificates(); len(got) != 10 || users.CertificateOf(made.GetUser(), pki.Digest(cert[0])) != nil {
		t.Errorf("%d certificates", len(got))
	}
	req := certificateRequest(t, quarter)
	req.Host, req.Manager = "", "192.0.2.9"
	made, err = o.RenewUser(ctx, &skepv1.RenewUserRequest{Name: "alice", Revoke: true, Certificate: req})
	if err != nil || len(made.GetUser().GetCertificates()) != 1 || made.GetInfo().GetHost() != "192.0.2.1" {
		t.Errorf("a host that was chosen is not kept: %v, %v", made, err)
	}
	carol, err := o.AddUser(ctx, &skepv1.AddUserRequest{Name: "carol", Certificate: req})
	if err != nil || carol.GetInfo().GetHost() != "192.0.2.9" {
		t.Errorf("%v, %v", carol, err)
	}
	req.Manager = "192.0.2.8"
	carol, err = o.RenewUser(ctx, &skepv1.RenewUserRequest{Name: "carol", Certificate: req})
	if err != nil ||
		carol.GetInfo().GetHost() != "192.0.2.8" {
		t.Errorf("the manager of before may be gone: %v, %v", carol, err)
	}
	if _, err := o.RemoveUser(ctx, &skepv1.RemoveUserRequest{Name: "ALICE"}); err != nil {
		t.Error(err)
	}
	_, err = o.RemoveUser(ctx, &skepv1.RemoveUserRequest{Name: "alice"})
	fixture.WantStatus(t, err, codes.NotFound, "this swarm has no user alice: …")
}

// TestUserProblems: admins hear of certificates that end, in time and from the state alone.
func TestUserProblems(t *testing.T) {
	state := fixture.NewState(t, fixture.WithRoot(fixture.NewRoot(t)), fixture.SkepNode("1", api.NodeRole_MANAGER, "1.3.0", "23"))
	now := time.Now()
	_, err := state.Update(t.Context(), func(tx *store.Tx) error {
		for name, c := range map[string]struct{ life, left time.Duration }{
			"fine": {90 * 24 * time.Hour, 20 * 24 * time.Hour}, "ending": {90 * 24 * time.Hour, 10 * 24 * time.Hour},
			"short": {24 * time.Hour, 12 * time.Hour}, "gone": {24 * time.Hour, -time.Hour},
		} {
			ends := now.Add(c.left)
			u := &skepv1.User{Name: name, Role: "viewer", Certificates: []*skepv1.UserCertificate{
				{Digest: name, Made: timestamppb.New(ends.Add(-c.life)), Ends: timestamppb.New(ends)},
			}}
			if err := users.Put(tx, rand.Reader, u); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for role, want := range map[string]int{"admin": 2, "viewer": 0} {
		o, err := insight.New(state,
			fixture.Members{fixture.Member(1, "1", true)}).Overview(wire.WithPrincipal(t.Context(), &skepv1.Person{Role: role}), nil)
		if err != nil {
			t.Fatal(err)
		}
		problems := slices.DeleteFunc(o.GetProblems(), func(p string) bool { return !strings.Contains(p, "skep user renew") })
		if len(problems) != want || want > 0 && (!strings.HasPrefix(problems[0], "the certificates of gone have expired") ||
			!strings.HasPrefix(problems[1], "the certificates of ending expire soon")) {
			t.Errorf("%s gets %q", role, problems)
		}
	}
}

// TestUsersAuthorityIsReplaced: files by the one before are worth nothing, and a renewal gives one that is, for the
// same port.
func TestUsersAuthorityIsReplaced(t *testing.T) {
	state := fixture.NewState(t, fixture.WithRoot(fixture.NewRoot(t)))
	o, ctx := accounts.New(state, rand.Reader), t.Context()
	_, err := o.RotateAuthority(ctx, new(skepv1.RotateAuthorityRequest))
	fixture.WantStatus(t, err, codes.FailedPrecondition, "the swarm has no user CA yet…")
	want := certificateRequest(t, time.Hour)
	want.Port = 12376
	made, err := o.AddUser(ctx, &skepv1.AddUserRequest{Name: "alice", Certificate: want})
	if err != nil {
		t.Fatal(err)
	}
	plan, err := o.RotateAuthority(ctx, &skepv1.RotateAuthorityRequest{DryRun: true})
	if err != nil || !slices.Equal(plan.GetUsers(), []string{"alice"}) || !bytes.Equal(plan.GetAuthority(), made.GetAuthority()) {
		t.Errorf("the plan is %v, %v", plan, err)
	}
	done, err := o.RotateAuthority(ctx, new(skepv1.RotateAuthorityRequest))
	if err != nil || !slices.Equal(done.GetUsers(), []string{"alice"}) || bytes.Equal(done.GetAuthority(), made.GetAuthority()) {
		t.Errorf("replaced: %v, %v", done, err)
	}
	root, err := users.Authority(state.View())
	if err != nil {
		t.Fatal(err)
	}
	old, err := pki.ParseCerts(made.GetCertificate())
	if err != nil || root.IssuedUser(old[0]) {
		t.Errorf("the new authority takes a certificate of the old one, %v", err)
	}
	again, err := o.RenewUser(ctx, &skepv1.RenewUserRequest{
		Name: "alice", Certificate: &skepv1.CertificateRequest{Csr: want.GetCsr(), Life: want.GetLife(), Manager: "192.0.2.9"},
	})
	if err != nil || again.GetInfo().GetPort() != 12376 || again.GetInfo().GetHost() != "192.0.2.1" ||
		len(again.GetUser().GetCertificates()) != 1 {
		t.Errorf("renewed: %v, %v", again, err)
	}
}

func TestRemovalNamesCreatedAccess(t *testing.T) {
	state := fixture.NewState(t, fixture.WithRoot(fixture.NewRoot(t)))
	o := accounts.New(state, rand.Reader)
	add := func(ctx context.Context, name string) context.Context {
		t.Helper()
		made, err := o.AddUser(ctx, &skepv1.AddUserRequest{Name: name, Role: "admin", Certificate: certificateRequest(t, time.Hour)})
		if err != nil {
			t.Fatal(err)
		}
		return wire.WithPrincipal(t.Context(), &skepv1.Person{Who: users.Who(name, ""), User: name, Certificate: made.GetInfo().GetDigest()})
	}
	ann := add(t.Context(), "ann")
	add(ann, "laptop")
	add(add(t.Context(), "anna"), "other")
	token, err := tokens.New(state).CreateToken(ann, &skepv1.CreateTokenRequest{Role: "manager", Ttl: durationpb.New(time.Hour)})
	if err != nil {
		t.Fatal(err)
	}
	_, err = o.RotateAuthority(ann, new(skepv1.RotateAuthorityRequest))
	fixture.WantStatus(t, err, codes.FailedPrecondition, "user ann: replacing the user CA would revoke the file …")

	resp, err := o.RemoveUser(t.Context(), &skepv1.RemoveUserRequest{Name: "Ann"})
	var commands []string
	for _, c := range resp.GetCreated() {
		commands = append(commands, c.GetCommand())
	}
	if want := []string{"skep user rm laptop", "skep token rm " + token.GetInfo().GetId()}; err != nil || !slices.Equal(commands, want) {
		t.Errorf("got %q, %v; want %q", commands, err, want)
	}
}
