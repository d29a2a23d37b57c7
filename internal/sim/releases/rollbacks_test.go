package releases

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// startWeb starts a service with one replica that reacts to failed updates with an action.
func startWeb(t *testing.T, action api.UpdateConfig_FailureAction, monitor time.Duration) *user {
	t.Helper()
	u := &user{swarm: startSwarm(t)}
	config := &api.UpdateConfig{Parallelism: 1, Monitor: durationpb.New(monitor), FailureAction: action, Order: api.UpdateConfig_START_FIRST}
	u.start(&api.ServiceSpec{
		Annotations: &api.Annotations{Name: "web"}, Task: &api.TaskSpec{Runtime: container()},
		Update: config, Rollback: &api.UpdateConfig{Parallelism: 1, Monitor: durationpb.New(monitor)},
		Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
	})
	return u
}

// do runs a command, and lets time pass.
func (u *user) do(err error, then time.Duration) {
	u.Helper()
	if err != nil {
		u.Fatal(err)
	}
	u.pass(then)
}

// A release that fails while the rollback before it is monitored returns to the revision that the rollback has chosen.
func TestBadReleaseAfterDockerRollback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := startWeb(t, api.UpdateConfig_ROLLBACK, 10*time.Minute)
		first := imageOf(u.state.View().Service(u.id))
		u.do(u.update(func(s *api.ServiceSpec) {
			s.GetTask().GetContainer().Image, s.Update.Monitor = good+":2", durationpb.New(time.Second)
		}, api.UpdateServiceRequest_NONE), 30*time.Second)
		u.do(u.rollBack(), 10*time.Second)
		u.do(u.deploy(sick), time.Minute)
		if got := imageOf(u.state.View().Service(u.id)); got != first {
			t.Errorf("the service has the image %s, want %s", got, first)
		}
	})
}

// A rollback returns to the value of a secret that has run, also if a release has failed after the rotation.
func TestRollbackAfterFailedRotationAndRelease(t *testing.T) {
	for name, rollBack := range map[string]func(*user) error{
		"docker": (*user).rollBack,
		"skep": func(u *user) error {
			_, err := u.history.ReturnTo(u.Context(), &skepv1.ReturnToRequest{ServiceId: u.id})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				u := startWeb(t, api.UpdateConfig_PAUSE, 5*time.Second)
				before := model.Clone(u.state.View().Service(u.id).GetSpec().GetTask().GetContainer())
				u.outage.Store(true) // no new task becomes healthy
				u.do(u.rotate(false), time.Minute)
				u.do(u.deploy(good), time.Minute)
				u.do(rollBack(u), 0)
				after := u.state.View().Service(u.id).GetSpec().GetTask().GetContainer()
				if after.GetImage() != before.GetImage() || after.GetSecrets()[0].GetSecretId() != before.GetSecrets()[0].GetSecretId() {
					t.Errorf("the service has returned to %v, want %v", after, before)
				}
			})
		})
	}
}

// A secret that only an unfinished update needs can be removed, as Terraform does. It lasts until that update has ended.
func TestRemoveSecretDuringUpdate(t *testing.T) {
	for kind, wantKept := range map[string]bool{good: false, sick: true} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				u := startWeb(t, api.UpdateConfig_ROLLBACK, 5*time.Second)
				create := func(name string) string {
					spec := &api.SecretSpec{Annotations: &api.Annotations{Name: name}, Data: []byte("1")}
					created, err := u.ops.CreateSecret(u.Context(), &api.CreateSecretRequest{Spec: spec})
					u.do(err, 0)
					return created.GetSecret().GetId()
				}
				next := create("next")
				u.do(u.update(func(s *api.ServiceSpec) {
					c := s.GetTask().GetContainer()
					c.Image, c.Secrets[0].SecretId, c.Secrets[0].SecretName = kind+":2", next, "next"
				}, api.UpdateServiceRequest_NONE), 0)
				_, err := u.ops.RemoveSecret(u.Context(), &api.RemoveSecretRequest{SecretId: "secret"})
				u.do(err, 0)
				if _, err := u.ops.GetSecret(u.Context(), &api.GetSecretRequest{SecretId: "secret"}); status.Code(err) != codes.NotFound {
					t.Errorf("reading the removed secret ends with %v", err)
				}
				if list, _ := u.ops.ListSecrets(u.Context(), new(api.ListSecretsRequest)); len(list.GetSecrets()) != 1 {
					t.Errorf("the secrets are %v", list)
				}
				other := model.Clone(u.state.View().Service(u.id).GetPreviousSpec())
				other.Annotations.Name = "other"
				if _, err := u.ops.CreateService(u.Context(), &api.CreateServiceRequest{Spec: other}); !strings.Contains(fmt.Sprint(err), "not found: pw") {
					t.Errorf("another service with the removed secret is created with %v", err)
				}
				u.elect()
				u.pass(time.Minute) // the oracle checks that no task lacks its secret
				if kept := u.state.View().Secret("secret") != nil; kept != wantKept {
					t.Fatalf("kept is %v", kept)
				}
				if !wantKept {
					if err := u.rollBack(); !strings.Contains(fmt.Sprint(err), "secret not found: pw") {
						t.Errorf("a later rollback ends with %v", err)
					}
				}
				create("pw")
			})
		})
	}
}
