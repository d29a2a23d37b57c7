package accounts_test

import (
	"crypto/rand"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/accounts"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestLinks: a link gives one browser a session, with the rights of a user. Only a request without keep revokes it.
func TestLinks(t *testing.T) {
	state := fixture.NewState(t, fixture.WithRoot(fixture.NewRoot(t)), fixture.SkepNode("1", api.NodeRole_MANAGER, "1.3.0", "23"))
	o, ctx := accounts.New(state, rand.Reader), t.Context()
	code := users.LinkText("alice", "code")
	add := func(name string, life time.Duration, link string) error {
		_, err := o.AddUser(ctx, &skepv1.AddUserRequest{
			Name: name, Role: "operator", Stacks: []string{"shop"}, Certificate: &skepv1.CertificateRequest{Link: link, Life: durationpb.New(life)},
		})
		return err
	}
	open := func(code, session string) (*skepv1.OpenLinkResponse, error) {
		return o.OpenLink(ctx, &skepv1.OpenLinkRequest{Name: "alice", Link: users.LinkDigest(code), Session: users.LinkDigest(session)})
	}
	fixture.WantStatus(t, add("alice", time.Second, users.LinkDigest(code)), codes.InvalidArgument, "a link is valid for at least a minute …")
	fixture.WantStatus(t, add("alice", 100*24*time.Hour, users.LinkDigest(code)), codes.InvalidArgument,
		"a link is valid for at least a minute …")
	fixture.WantStatus(t, add("alice", time.Hour, "x"), codes.InvalidArgument, "user alice: the request has no digest …")
	if err := add("alice", time.Hour, users.LinkDigest(code)); err != nil {
		t.Fatal(err)
	}
	fixture.WantStatus(t, add("alice", time.Hour, users.LinkDigest(code)), codes.AlreadyExists, "alice has a link: …")
	_, err := o.RenewUser(ctx, &skepv1.RenewUserRequest{Name: "alice", Certificate: certificateRequest(t, time.Hour)})
	fixture.WantStatus(t, err, codes.InvalidArgument, "user alice: a link cannot be renewed, …")

	session := users.LinkText("alice", "session")
	access := func() (users.Access, error) {
		return users.AccessOf(state.View(), &skepv1.Person{User: "alice", Certificate: users.LinkDigest(session)})
	}
	if _, err := access(); err == nil {
		t.Error("a session exists before the link was opened")
	}
	_, err = open("alice.other", session)
	fixture.WantStatus(t, err, codes.PermissionDenied, "this link does not work any more: …")
	if resp, err := open(code, session); err != nil || resp.GetUsed() {
		t.Fatal(resp, err)
	}
	if a, err := access(); err != nil || a.Role != users.Operator || !a.Scope.Holds("shop_web") || a.Scope.Holds("bank_web") {
		t.Errorf("%v, %v", a, err)
	}
	if u, _ := users.FindLink(state.View(), session, time.Now()); u.GetName() != "alice" {
		t.Errorf("the session is %v's", u)
	}
	if u, _ := users.FindLink(state.View(), session, time.Now().Add(time.Hour)); u != nil {
		t.Errorf("the session of %v has no end", u)
	}
	for other, isUsed := range map[string]bool{session: false, "alice.phone": true} {
		resp, err := o.OpenLink(ctx, &skepv1.OpenLinkRequest{
			Name: "alice", Link: users.LinkDigest(code), Session: users.LinkDigest(other), Keep: true,
		})
		if _, lost := access(); err != nil || resp.GetUsed() != isUsed || lost != nil {
			t.Errorf("the link again, for %s: %v, %v, %v", other, resp, err, lost)
		}
	}
	if resp, err := open(code, "alice.thief"); err != nil || !resp.GetUsed() {
		t.Errorf("the link again: %v, %v", resp, err)
	}
	if _, err := access(); err == nil {
		t.Error("the session continues after the link was reused")
	}
	_, err = open(code, session)
	fixture.WantStatus(t, err, codes.PermissionDenied, "this link does not work any more: …")
}
