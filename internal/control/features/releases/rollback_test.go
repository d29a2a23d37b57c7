package releases_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/registries"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// deployments is the service shop_web of the stack shop, with the secret pw. The test plays the orchestrator.
type deployments struct {
	*testing.T

	state *replica.Memory
	ops   *ops.Ops
	id    string
}

func newDeployments(t *testing.T) *deployments {
	t.Helper()
	r := &deployments{T: t, state: fixture.NewState(t, aSecret("s", "pw", "one", nil))}
	r.ops = ops.New(ops.Config{State: r.state, Membership: fixture.Members{}})
	first := refersTo("", "shop_web", "s", "pw", fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = "v1" })).GetSpec()
	first.Annotations = fixture.OfShop("shop_web")
	made, err := r.ops.CreateService(t.Context(), &api.CreateServiceRequest{Spec: first})
	r.check(err)
	r.id = made.GetService().GetId()
	return r
}

func (r *deployments) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *deployments) service() *api.Service { return r.state.View().Service(r.id) }

func (r *deployments) write(do func(*store.Tx, *api.Service) error) {
	r.Helper()
	_, err := r.state.Update(r.Context(), func(tx *store.Tx) error { return do(tx, model.Clone(r.service())) })
	r.check(err)
}

func (r *deployments) update(image string, rollback api.UpdateServiceRequest_Rollback) {
	r.Helper()
	spec := model.Clone(r.service().GetSpec())
	spec.GetTask().GetContainer().Image = image
	_, err := r.ops.UpdateService(r.Context(),
		&api.UpdateServiceRequest{ServiceId: r.id, ServiceVersion: r.service().GetMeta().GetVersion(), Spec: spec, Rollback: rollback})
	r.check(err)
}

// ends gives the update a state, and the service one task of its spec, which runs if the update completed.
func (r *deployments) ends(state api.UpdateStatus_UpdateState) {
	r.Helper()
	r.write(func(tx *store.Tx, s *api.Service) error {
		task := &api.Task{
			Id: fmt.Sprint("t", tx.Snapshot().Index()), ServiceId: r.id, Slot: 1, Spec: s.GetSpec().GetTask(), SpecVersion: s.GetSpecVersion(),
			DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: api.TaskState_FAILED},
		}
		if state == api.UpdateStatus_COMPLETED {
			task.Status.State = api.TaskState_RUNNING
		}
		for _, old := range slices.Collect(tx.Snapshot().TasksByService(r.id)) {
			old = model.Clone(old)
			old.DesiredState = api.TaskState_SHUTDOWN
			r.check(tx.Update(old))
		}
		r.check(tx.Create(task))
		record := rollout.Of(tx.Snapshot(), s)
		current := rollout.Current(record)
		if current.GetKind() != rollout.Create {
			rollout.Begin(current, false, tx.Now())
		}
		switch state { //nolint:exhaustive // the other is in progress
		case api.UpdateStatus_COMPLETED:
			rollout.Complete(current, tx.Now())
			rollout.Succeed(current)
		case api.UpdateStatus_PAUSED, api.UpdateStatus_ROLLBACK_PAUSED:
			rollout.NoteFailure(current, &skepv1.RolloutCause{TaskId: task.GetId()})
			rollout.PauseForFailure(current)
		}
		return errors.Join(rollout.Save(tx, s, record), tx.Update(s))
	})
}

func (r *deployments) rotate(value string) {
	r.Helper()
	req := &skepv1.RotateSecretRequest{SecretId: r.state.View().IDByName(model.Secrets, "pw"), Data: []byte(value)}
	_, err := releases.NewRotation(r.state, rand.Reader).Rotate(r.Context(), req)
	r.check(err)
}

// play runs steps: "v2" releases an image, "=two" rotates the secret, and the others are named below.
func (r *deployments) play(steps string) {
	r.Helper()
	for step := range strings.FieldsSeq(steps) {
		switch step {
		case "ok":
			r.ends(api.UpdateStatus_COMPLETED)
		case "paused":
			r.ends(api.UpdateStatus_PAUSED)
		case "stuck":
			r.ends(api.UpdateStatus_ROLLBACK_PAUSED)
		case "updating":
			r.ends(api.UpdateStatus_UPDATING)
		case "scale":
			spec := model.Clone(r.service().GetSpec())
			spec.Mode = &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: spec.GetReplicated().GetReplicas() + 1}}
			_, err := r.ops.UpdateService(r.Context(),
				&api.UpdateServiceRequest{ServiceId: r.id, ServiceVersion: r.service().GetMeta().GetVersion(), Spec: spec})
			r.check(err)
		case "outage":
			r.write(func(tx *store.Tx, _ *api.Service) error {
				for _, task := range slices.Collect(tx.Snapshot().TasksByService(r.id)) {
					task = model.Clone(task)
					task.Status.State = api.TaskState_FAILED
					r.check(tx.Update(task))
				}
				return nil
			})
		case "docker":
			r.update("ignored", api.UpdateServiceRequest_PREVIOUS)
		case "skep":
			_, err := releases.NewHistory(r.ops).ReturnTo(r.Context(), &skepv1.ReturnToRequest{ServiceId: r.id})
			r.check(err)
		case "first":
			_, err := releases.NewHistory(r.ops).ReturnTo(r.Context(), &skepv1.ReturnToRequest{ServiceId: r.id, Number: 1})
			r.check(err)
		case "stack":
			_, err := releases.NewHistory(r.ops).ReturnStackTo(r.Context(), &skepv1.ReturnStackToRequest{Stack: "shop"})
			r.check(err)
		case "auto":
			r.write(func(tx *store.Tx, s *api.Service) error {
				s.Spec, s.SpecVersion, s.PreviousSpec, s.PreviousSpecVersion = s.GetPreviousSpec(), orch.NextSpecVersion(s), nil, nil
				record := rollout.Of(tx.Snapshot(), r.service())
				rollout.Supersede(record, rollout.Start{Kind: rollout.AutomaticRollback, SpecVersion: s.GetSpecVersion().GetIndex(), Stable: true})
				r.check(errors.Join(rollout.Save(tx, s, record), tx.Update(s)))
				return history.RecordRollbacks(tx)
			})
		default:
			if value, ok := strings.CutPrefix(step, "="); ok {
				r.rotate(value)
			} else {
				r.update(step, api.UpdateServiceRequest_NONE)
			}
		}
	}
}

func (r *deployments) describe(c *api.ContainerSpec) string {
	return c.GetImage() + " " + string(r.state.View().Secret(c.GetSecrets()[0].GetSecretId()).GetSpec().GetData())
}

// TestRollbackTarget: every kind of rollback returns to the last version that ran, with the current secret.
func TestRollbackTarget(t *testing.T) {
	manual, all := []string{"docker", "skep", "stack"}, []string{"docker", "skep", "stack", "auto"}
	for _, c := range []struct {
		name, steps string
		rollbacks   []string
		want        string
	}{
		{"equal spec", "v2 ok v2", manual, "v1 one"},
		{"two hasty bad releases", "v2 updating v3 updating", all, "v1 one"},
		{"before the update has begun", "v2 v3 updating", all, "v1 one"},
		{"a retried bad release", "v2 paused v2 v3 updating", all, "v1 one"},
		{"a bad release before a good one", "v2 paused v3 ok", manual, "v1 one"},
		{"two good releases", "v2 ok v3 ok", manual, "v2 one"},
		{"a rollback of a rollback", "v2 ok docker ok", manual, "v2 one"},
		{"a release during a failed rollback", "v2 ok docker stuck v3 updating", all, "v1 one"},
		{"a release during skep rollback", "v2 ok skep updating v3 updating", all, "v1 one"},
		{"an outage after an unchanged release", "v2 ok v2 outage v3 updating", all, "v2 one"},
		{"scaling during a good release", "v2 updating scale ok v3 updating", all, "v2 one"},
		{"scaling during a bad release", "v2 updating scale paused v3 ok", manual, "v1 one"},
		{"scaling during a failed rotation", "=two updating scale paused", all, "v1 one"},
		{"a failed rollback of a bad release", "v2 paused docker stuck v3 updating", all, "v1 one"},
		{"after an automatic rollback", "v2 ok v3 updating auto", []string{"skep", "stack"}, "v1 one"},
		{"rotation before the release", "=two ok v2 ok", []string{"docker", "skep", "stack", "first"}, "v1 two"},
		{"several rotations", "=two ok =three ok =four ok v2 ok", []string{"first"}, "v1 four"},
		{"rotation after the release", "v2 ok =two ok", []string{"skep", "stack"}, "v1 two"},
		{"a rotation that succeeded stays", "v2 ok =two ok", []string{"docker"}, "v2 two"},
		{"rotations during a bad release", "v2 paused =two paused =three updating", all, "v1 three"},
		{"a failed rotation during a release", "v2 updating =two paused", all, "v1 one"},
		{"bad release during a rotation", "=two updating v2 updating", all, "v1 two"},
		{"a bad release after a failed rotation", "=two paused v2 paused", all, "v1 one"},
		{"failed rotation", "v2 ok =two paused", all, "v2 one"},
		{"failed rotations", "=two paused =three paused =four paused", all, "v1 one"},
		{"the rotation after a failed one", "=two updating auto", []string{"=three"}, "v1 three"},
	} {
		for _, rollback := range c.rollbacks {
			t.Run(c.name+"/"+rollback, func(t *testing.T) {
				r := newDeployments(t)
				r.play("ok " + c.steps + " " + rollback)
				if got := r.describe(r.service().GetSpec().GetTask().GetContainer()); got != c.want {
					t.Errorf("got %s, want %s", got, c.want)
				}
				for task := range r.state.View().TasksByService(r.id) {
					if has := r.describe(task.GetSpec().GetContainer()); has != c.want && !orch.Dirty(r.service(), task, nil) {
						t.Errorf("a task with %s counts as up to date", has)
					}
				}
			})
		}
	}
}

// TestVerdictOfRollbackTarget checks what the orchestrator is told about the previous spec.
func TestVerdictOfRollbackTarget(t *testing.T) {
	for steps, want := range map[string]skepv1.ServiceRollouts_Verdict{
		"ok v2 paused v1 paused v3":   rollout.VerdictStable,
		"paused v2 updating scale":    rollout.VerdictFailed,
		"ok v2 paused scale v3 scale": rollout.VerdictStable,
	} {
		r := newDeployments(t)
		r.play(steps)
		image := r.service().GetPreviousSpec().GetTask().GetContainer().GetImage()
		if got := rollout.Of(r.state.View(), r.service()).GetPrevious(); got != want || image != "v1" {
			t.Errorf("after %s, the target is %s with %s, want v1 with %s", steps, image, got, want)
		}
	}
}

func TestRollbackToUntriedRevisionMakesNoTarget(t *testing.T) {
	r := newDeployments(t)
	r.play("ok v2 paused docker stuck docker v3")
	if got := rollout.Of(r.state.View(), r.service()).GetPrevious(); got != rollout.VerdictFailed {
		t.Errorf("%s is a target with %s", r.service().GetPreviousSpec().GetTask().GetContainer().GetImage(), got)
	}
}

func TestAnotherFailureActionResumes(t *testing.T) {
	r := newDeployments(t)
	r.play("ok v2 paused scale")
	s := model.Clone(r.service())
	if state := s.GetUpdateStatus().GetState(); state != api.UpdateStatus_PAUSED {
		t.Errorf("after scaling, the update is %s", state)
	}
	s.GetSpec().Update = &api.UpdateConfig{FailureAction: api.UpdateConfig_CONTINUE}
	_, err := r.ops.UpdateService(t.Context(), &api.UpdateServiceRequest{ServiceId: r.id, ServiceVersion: s.GetMeta().GetVersion(), Spec: s.GetSpec()})
	r.check(err)
	if state := r.service().GetUpdateStatus().GetState(); state != api.UpdateStatus_UPDATING {
		t.Errorf("with the failure action continue, the update is %s", state)
	}
}

func TestSecondRollbackKeepsBadReleaseOut(t *testing.T) {
	r := newDeployments(t)
	r.play("ok v2 paused docker")
	s := r.service()
	_, err := r.ops.UpdateService(t.Context(), &api.UpdateServiceRequest{
		ServiceId: r.id, ServiceVersion: s.GetMeta().GetVersion(), Spec: s.GetSpec(), Rollback: api.UpdateServiceRequest_PREVIOUS,
	})
	if err == nil || !strings.Contains(err.Error(), "`skep rollback shop_web 2` tries that revision again") {
		t.Errorf("the second rollback: %v", err)
	}
}

// TestWritesDuringRollbackAreChecked checks that only the rollback itself is exempt from the checks of labels.
func TestWritesDuringRollbackAreChecked(t *testing.T) {
	r := newDeployments(t)
	r.play("ok v2 paused docker")
	s := model.Clone(r.service())
	s.GetSpec().GetAnnotations().Labels[volumespec.StayLabel] = "perhaps"
	_, err := r.ops.UpdateService(t.Context(), &api.UpdateServiceRequest{ServiceId: r.id, ServiceVersion: s.GetMeta().GetVersion(), Spec: s.GetSpec()})
	if err == nil || !strings.Contains(err.Error(), volumespec.StayLabel) {
		t.Errorf("an invalid label during a rollback: %v", err)
	}
}

// TestHistoryRows: rotations are named, and the row after an automatic rollback starts from what ran.
func TestHistoryRows(t *testing.T) {
	r := newDeployments(t)
	r.play("ok =two ok v2 updating auto")
	stack, err := releases.StackRevisions(r.state.View(), "shop", releases.DifferFor(true))
	if err != nil || !stack[0].GetCurrent() {
		t.Errorf("the stack's newest revision is not current: %v, %v", stack, err)
	}
	r.play("v3")
	list, err := releases.NewHistory(r.ops).ListRevisions(t.Context(), &skepv1.ListRevisionsRequest{ServiceId: r.id})
	r.check(err)
	var rows []string
	for _, row := range list.GetRevisions() {
		for _, c := range row.GetChanges() {
			rows = append(rows, fmt.Sprintf("%s|%s: %s>%s|%t", row.GetWho(), c.GetWhat(), c.GetFrom(), c.GetTo(), row.GetIncomplete()))
		}
	}
	want := []string{
		"|image: v1:latest>v3:latest|false", "automatic rollback|image: v2:latest>v1:latest|false", "|image: v1:latest>v2:latest|true",
		"|rotation of secret pw: value 1>value 2|false",
	}
	if !slices.Equal(rows, want) {
		t.Errorf("got %q", rows)
	}
}

// TestRevisionsKeepTheirImages: only the images of the current and the previous spec survived a prune.
func TestRevisionsKeepTheirImages(t *testing.T) {
	r := newDeployments(t)
	for i := range history.Kept + 1 {
		digest := fmt.Sprintf("sha256:%064d", i)
		r.write(func(tx *store.Tx, _ *api.Service) error { return imagecopies.Keep(tx, rand.Reader, digest, "app", "n") })
		r.play("app@" + digest)
	}
	for i, image := range imagecopies.Look(r.state.View(), new(history.Images)).Images {
		if image.Used != (i > 0) {
			t.Errorf("image %d of %d: used is %t", i, history.Kept+1, image.Used)
		}
	}
}

func TestServiceLoginLeavesTheUpdateAlone(t *testing.T) {
	r := newDeployments(t)
	r.play("ok v2 paused")
	before := r.service()
	_, err := registries.New(r.state, rand.Reader).SetServiceLogin(t.Context(),
		&skepv1.SetServiceLoginRequest{ServiceId: r.id, RegistryAuth: "new"})
	r.check(err)
	s := r.service()
	if s.GetUpdateStatus().GetState() != api.UpdateStatus_PAUSED || s.GetSpecVersion().GetIndex() != before.GetSpecVersion().GetIndex() {
		t.Errorf("the update changed: %v", s)
	}
	for _, spec := range []*api.ServiceSpec{s.GetSpec(), s.GetPreviousSpec()} {
		if c := spec.GetTask().GetContainer(); c.GetPullOptions().GetRegistryAuth() != "new" {
			t.Errorf("%s has the credentials %v", c.GetImage(), c.GetPullOptions())
		}
	}
}

// TestPlanProtects: what a plan leaves alone and what it refuses.
func TestPlanProtects(t *testing.T) {
	job := fixture.ShopService("shop_job", "job:1", 1)
	job.Task.Networks, job.Mode = nil, &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{MaxConcurrent: 1, TotalCompletions: 1}}
	state := fixture.NewState(t, fixture.Cluster(),
		&api.Network{Id: "n1", Spec: &api.NetworkSpec{Annotations: fixture.OfShop("shop_default")}},
		&api.Service{Id: "job", Spec: job}, &api.Service{Id: "db", Spec: fixture.ShopService("shop_db", "db:1", 1)})
	plan := func(req *skepv1.PlanStackRequest) []*skepv1.PlannedStep {
		req.Stack = "shop"
		got, err := releases.NewPlans(ops.New(ops.Config{State: state, Membership: fixture.Members{}})).PlanStack(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		return got.GetSteps()
	}
	steps := plan(&skepv1.PlanStackRequest{Prune: true, Inactive: []string{"shop_db"}, Services: fixture.Encoded(t, job)})
	if steps[0].GetAction() != specdiff.PlanLeave || steps[1].GetAction() != specdiff.PlanKeep ||
		!steps[1].GetUnchanged() || steps[1].GetRunsAgain() {
		t.Errorf("an inactive service and an unchanged job: %v", steps)
	}
	for want, network := range map[string]*api.NetworkSpec{
		"internal: false": {Internal: true},
		"no encryption":   {DriverConfig: &api.Driver{Options: map[string]string{netspec.EncryptedOption: ""}}},
	} {
		network.Annotations = fixture.OfShop("shop_default")
		if step := plan(&skepv1.PlanStackRequest{Networks: fixture.Encoded(t, network)})[0]; !strings.Contains(step.GetRefusal(),
			"exists with "+want) {
			t.Errorf("%s: %v", want, step)
		}
	}
}
