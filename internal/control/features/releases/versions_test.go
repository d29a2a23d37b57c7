package releases_test

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// fileStack is a stack with the secret s_pw, the config s_site, and a service that uses both.
type fileStack struct {
	*ops.Ops

	t     *testing.T
	state *replica.Memory
}

func inStack(name string) *api.Annotations {
	return &api.Annotations{Name: name, Labels: map[string]string{stackname.Label: "s"}}
}

func newFileStack(t *testing.T, more ...model.Object) *fileStack {
	t.Helper()
	web := refersTo("web", "s_web", "pw", "s_pw", fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Configs = []*api.ConfigReference{
			{ConfigId: "site", ConfigName: "s_site", Target: &api.ConfigReference_File{File: &api.FileTarget{Name: "/site"}}},
		}
	}))
	web.Spec.Annotations = inStack("s_web")
	if len(more) == 0 {
		more = append(more, &api.Secret{Id: "pw", Spec: &api.SecretSpec{Annotations: inStack("s_pw"), Data: []byte("one")}})
	}
	state := fixture.NewState(t,
		append(more, web, &api.Config{Id: "site", Spec: &api.ConfigSpec{Annotations: inStack("s_site"), Data: []byte("c0")}})...)
	return &fileStack{Ops: ops.New(ops.Config{State: state, Random: rand.Reader}), t: t, state: state}
}

func (s *fileStack) secret() *api.Secret {
	return s.state.View().Secret(s.state.View().IDByName(model.Secrets, "s_pw"))
}

func (s *fileStack) deploySecret(data string) error {
	_, err := s.UpdateSecret(s.t.Context(), &api.UpdateSecretRequest{
		SecretId: s.secret().GetId(), SecretVersion: s.secret().GetMeta().GetVersion(),
		Spec: &api.SecretSpec{Annotations: inStack("s_pw"), Data: []byte(data)},
	})
	return err
}

func (s *fileStack) rotate(data string, skip ...string) {
	s.t.Helper()
	req := &skepv1.RotateSecretRequest{SecretId: s.secret().GetId(), Data: []byte(data), Skip: skip}
	if _, err := releases.NewRotation(s.state, rand.Reader).Rotate(s.t.Context(), req); err != nil {
		s.t.Fatal(err)
	}
}

func (s *fileStack) update(edit func(*api.ServiceSpec)) error {
	web := s.state.View().Service("web")
	spec := model.Clone(web.GetSpec())
	edit(spec)
	_, err := s.UpdateService(s.t.Context(),
		&api.UpdateServiceRequest{ServiceId: "web", ServiceVersion: web.GetMeta().GetVersion(), Spec: spec})
	return err
}

// deployConfig does what a client does: it updates the config, then points the service at what has the name.
func (s *fileStack) deployConfig(data string) string {
	s.t.Helper()
	old := s.state.View().Config(s.state.View().IDByName(model.Configs, "s_site"))
	resp, err := s.UpdateConfig(s.t.Context(), &api.UpdateConfigRequest{
		ConfigId: old.GetId(), ConfigVersion: old.GetMeta().GetVersion(),
		Spec: &api.ConfigSpec{Annotations: inStack("s_site"), Data: []byte(data)},
	})
	if err == nil {
		err = s.update(func(spec *api.ServiceSpec) {
			spec.GetTask().GetContainer().Configs[0].ConfigId = resp.GetConfig().GetId()
		})
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return resp.GetConfig().GetId()
}

func TestConfigFollowsItsFile(t *testing.T) {
	s := newFileStack(t)
	first := s.deployConfig("c1")
	if again := s.deployConfig("c1"); again != first || first == "site" {
		t.Fatalf("the versions are site, %s and %s", first, again)
	}
	if back := s.deployConfig("c0"); back != "site" {
		t.Errorf("the former content got the new version %s", back)
	}
	for i := range 2 * history.Kept {
		s.deployConfig(fmt.Sprint("next", i))
	}
	needed := map[string]bool{s.state.View().Service("web").GetPreviousSpec().GetTask().GetContainer().GetConfigs()[0].GetConfigId(): true}
	revisions := history.Of(s.state.View(), "web")
	for _, r := range revisions {
		needed[r.Spec.GetTask().GetContainer().GetConfigs()[0].GetConfigId()] = true
	}
	if n := len(slices.Collect(s.state.View().Configs())); n != len(needed) {
		t.Errorf("%d versions are kept, and %d needed", n, len(needed))
	}
	resp, err := releases.NewHistory(s.Ops).ReturnTo(t.Context(),
		&skepv1.ReturnToRequest{ServiceId: "web", Number: revisions[history.Kept-1].Number})
	if err != nil || len(resp.GetChanges()) != 1 || resp.GetChanges()[0].GetWhat() != "config s_site" {
		t.Fatalf("rollback: %v, %v", resp, err)
	}
	id := s.state.View().Service("web").GetSpec().GetTask().GetContainer().GetConfigs()[0].GetConfigId()
	if got := string(s.state.View().Config(id).GetSpec().GetData()); got != "next10" {
		t.Errorf("after the rollback the service has %q", got)
	}
}

func TestDeploymentNeverUndoesRotation(t *testing.T) {
	s := newFileStack(t)
	for i, step := range []struct{ do, data, want string }{
		{"deploy", "two", "two"},
		{"deploy", "one", "one"}, // no rotation replaced it
		{"rotate", "r1", "r1"},
		{"deploy", "one", "r1"},
		{"rotate", "r2", "r2"},
		{"rotate", "r3", "r3"}, // which removes the file's value
		{"deploy", "one", "r3"},
		{"deploy", "r3", "r3"},
		{"deploy", "r1", "r3"}, // from an old checkout
		{"deploy", "one", "r3"},
		{"deploy", "three", "three"},
		{"rollback", "", "r3"},
		{"deploy", "three", "r3"},
	} {
		var err error
		switch step.do {
		case "deploy":
			err = s.deploySecret(step.data)
		case "rotate":
			s.rotate(step.data)
		default:
			_, err = releases.NewRotation(s.state, rand.Reader).Rollback(t.Context(), &skepv1.RollbackSecretRequest{SecretId: s.secret().GetId()})
		}
		fixture.SucceedRollouts(t, s.state)
		if got := string(s.secret().GetSpec().GetData()); err != nil || got != step.want {
			t.Fatalf("step %d, %v: the value is %q, %v", i, step, got, err)
		}
	}
	for i := range 300 {
		s.rotate(fmt.Sprint("many", i))
	}
	if err := s.deploySecret("three"); err != nil || string(s.secret().GetSpec().GetData()) != "many299" {
		t.Errorf("after many rotations the value is %q, %v", s.secret().GetSpec().GetData(), err)
	}
	shown, err := s.GetSecret(t.Context(), &api.GetSecretRequest{SecretId: s.secret().GetId()})
	if err != nil || len(shown.GetSecret().GetSpec().GetAnnotations().GetIndices()) > 0 {
		t.Errorf("digests of values are shown: %v, %v", shown, err)
	}
}

func TestSecretRotatedByOlderVersion(t *testing.T) {
	current, former := inStack("s_pw"), inStack("s_pw.2")
	current.Labels[secretspec.SecretVersionLabel] = "3"
	former.Labels[secretspec.SecretVersionLabel], former.Labels[secretspec.FormerSecretLabel] = "2", "s_pw"
	s := newFileStack(t, &api.Secret{Id: "pw", Spec: &api.SecretSpec{Annotations: current, Data: []byte("three")}},
		&api.Secret{Id: "old", Spec: &api.SecretSpec{Annotations: former, Data: []byte("two")}})
	if err := s.deploySecret("one"); err == nil || !strings.Contains(err.Error(), "rotated before Skep 0.7.0") {
		t.Errorf("an unknown value: %v", err)
	}
	for _, step := range [][2]string{{"two", "three"}, {"three", "three"}, {"four", "four"}, {"two", "four"}} {
		if err := s.deploySecret(step[0]); err != nil || string(s.secret().GetSpec().GetData()) != step[1] {
			t.Errorf("%v: the value is %q, %v", step, s.secret().GetSpec().GetData(), err)
		}
	}
}

func TestRotationSparesService(t *testing.T) {
	s := newFileStack(t)
	task := orch.NewTask(s.state.View().Service("web"), nil, 1, "", api.TaskState_RUNNING, "task", time.Now())
	task.Status.State = api.TaskState_RUNNING
	if _, err := s.state.Update(t.Context(), func(tx *store.Tx) error { return tx.Create(task) }); err != nil {
		t.Fatal(err)
	}
	want := func(when string, restarts bool) {
		t.Helper()
		web := s.state.View().Service("web")
		if orch.Dirty(web, s.state.View().Task("task"), nil) != restarts {
			t.Errorf("%s: the task is replaced: %t", when, !restarts)
		}
		if web.GetSpec().GetTask().GetContainer().GetSecrets()[0].GetSecretId() != s.secret().GetId() {
			t.Errorf("%s: new tasks would not get the current value", when)
		}
	}
	plan := func(skip ...string) (*skepv1.StackPlan, error) {
		return releases.NewRotation(s.state, rand.Reader).PlanRotation(t.Context(),
			&skepv1.PlanRotationRequest{SecretId: s.secret().GetId(), Skip: skip})
	}
	if p, err := plan(); err != nil || p.GetSteps()[1].GetReplaced() != 1 || s.secret().GetId() != "pw" {
		t.Fatalf("plan: %v, %v", p, err)
	}
	if p, err := plan("s_web"); err != nil || p.GetSteps()[1].GetReplaced() != 0 {
		t.Errorf("plan with --skip: %v, %v", p, err)
	}
	if _, err := plan("s_wep"); err == nil {
		t.Error("an unknown service is skipped")
	}
	s.rotate("two", "s_web")
	want("skipped", false)
	if err := s.update(func(spec *api.ServiceSpec) { spec.Annotations.Labels["a"] = "b" }); err != nil {
		t.Fatal(err)
	}
	want("after another update", false)
	s.rotate("three")
	want("not skipped", true)
	label := func(value string) error {
		return s.update(func(spec *api.ServiceSpec) { spec.Annotations.Labels[secretspec.NoRestartLabel] = value })
	}
	if err := label("pw"); err == nil || !strings.Contains(err.Error(), "not one of its secrets") {
		t.Errorf("a misspelt secret: %v", err)
	}
	if err := label("f"); err != nil {
		t.Fatal(err)
	}
	s.rotate("four")
	want("with the label", false)
}

func TestSecretRollbackAfterAStaleFile(t *testing.T) {
	s := newFileStack(t)
	for _, data := range []string{"two", "one"} {
		if err := s.deploySecret(data); err != nil {
			t.Fatal(err)
		}
	}
	for _, wantUnchanged := range []bool{false, true} {
		resp, err := releases.NewRotation(s.state, rand.Reader).Rollback(t.Context(), &skepv1.RollbackSecretRequest{SecretId: s.secret().GetId()})
		if got := string(s.secret().GetSpec().GetData()); err != nil || got != "two" || resp.GetUnchanged() != wantUnchanged {
			t.Fatalf("the value is %q after %v, %v", got, resp, err)
		}
	}
}
