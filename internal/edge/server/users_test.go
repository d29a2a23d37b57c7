package server

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fakeidp"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestSessionExpires checks that a certificate expires although its session is still on record.
func TestSessionExpires(t *testing.T) {
	state, now := fixture.NewState(t), time.Now()
	root, err := pki.NewUsersRoot(rand.Reader, now)
	if err != nil {
		t.Fatal(err)
	}
	_, cert, err := root.IssueUser(rand.Reader, now, fakeidp.NewCSR(t), "ci", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	_, err = state.Update(t.Context(), func(tx *store.Tx) error {
		return errors.Join(
			users.Put(tx, rand.Reader, &skepv1.User{Name: "ci", Role: "viewer", Sso: &skepv1.SignInRule{Provider: "p"}, SessionEpoch: "e"}),
			users.Sessions().Put(tx, rand.Reader, users.SessionKey("e", pki.Digest(cert)), &skepv1.SignInSession{Identity: "job"}))
	})
	if err != nil {
		t.Fatal(err)
	}
	server := newUserServer(&Config{Now: func() time.Time { return now }})
	server.setKnown(&knownUsers{root: root, view: state.View})
	if u, _ := server.Identify(cert); u.Err != nil || u.Identity != "job" {
		t.Errorf("the caller is %+v", u)
	}
	now = now.Add(61 * time.Minute)
	if u, _ := server.Identify(cert); !strings.Contains(fmt.Sprint(u.Err), "sign in again with `skep login FILE`") {
		t.Errorf("after an hour, the caller is %+v", u)
	}
}
