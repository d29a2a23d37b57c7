package health_test

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/jobs"
)

const tokenSecret = "shop_web.env.TOKEN"

func (w *world) write(edit func(*store.Tx) error) {
	w.Helper()
	tx := store.Begin(w.state, w.state.Index()+1, at(0))
	if err := edit(tx); err != nil {
		w.Fatal(err)
	}
	w.state = tx.Commit(w.state.Index() + 1)
}

// withFormerToken returns a swarm whose service uses the former value of a secret that was made from a variable.
func withFormerToken(t *testing.T, former, current string, edit func(*api.ServiceSpec)) *world {
	t.Helper()
	w := newWorld(t, func(spec *api.ServiceSpec) {
		spec.GetTask().GetContainer().Secrets = []*api.SecretReference{{SecretId: "old", SecretName: tokenSecret}}
		if edit != nil {
			edit(spec)
		}
	})
	secret := func(id, name, value string) *api.Secret {
		labels := map[string]string{stackname.Label: "shop", secretspec.VariableLabel: "TOKEN"}
		if name != tokenSecret {
			labels[secretspec.FormerSecretLabel] = tokenSecret
		}
		return &api.Secret{Id: id, Spec: &api.SecretSpec{Annotations: &api.Annotations{Name: name, Labels: labels}, Data: []byte(value)}}
	}
	w.write(func(tx *store.Tx) error {
		return errors.Join(tx.Create(secret("old", tokenSecret+".1", former)), tx.Create(secret("new", tokenSecret, current)))
	})
	return w
}

func (w *world) changeVariables(req *skepv1.SetVariablesRequest) {
	w.Helper()
	req.Stack = "shop"
	w.write(func(tx *store.Tx) error {
		v, _, err := variables.Change(variables.Records().Get(w.state, "shop"), req, nil, variables.Usage{})
		if err != nil {
			return err
		}
		return variables.Records().Put(tx, rand.Reader, "shop", v)
	})
}

func (w *world) setVariables(pairs string) {
	w.Helper()
	for pair := range strings.FieldsSeq(pairs) {
		name, value, _ := strings.Cut(pair, "=")
		w.changeVariables(&skepv1.SetVariablesRequest{Set: map[string]string{name: value}})
	}
}

// problemWith returns the problem with a code, or nil.
func (w *world) problemWith(code string) *skepv1.Problem {
	for _, p := range health.Evaluate(w.input(120), at(120)).GetDetails() {
		if p.GetCode() == code {
			return p
		}
	}
	return nil
}

// TestFormerValueOfDeclaredSecret has a secret with the key environment, which no label relates to its variable.
func TestFormerValueOfDeclaredSecret(t *testing.T) {
	w := withFormerToken(t, "good", "bad", nil)
	w.write(func(tx *store.Tx) error {
		declared := proto.CloneOf(w.state.Secret("new"))
		delete(declared.GetSpec().GetAnnotations().GetLabels(), secretspec.VariableLabel)
		return tx.Update(declared)
	})
	for _, c := range []struct{ stored, want string }{
		{"OTHER=1", "skep secret rollback " + tokenSecret}, {"PW=good PW=bad", "skep env rollback shop PW"},
	} {
		w.setVariables(c.stored)
		if got := w.problemWith(problemcode.SecretRotationUndone).GetCommand(); got != c.want {
			t.Errorf("with %s, the advice is %q", c.stored, got)
		}
	}
}

func TestFormerValueOfVariable(t *testing.T) {
	for name, c := range map[string]struct{ former, current, stored, want string }{
		"the previous value": {"good", "bad", "A=good A=bad TOKEN=good TOKEN=bad", "run `skep env rollback shop TOKEN`"},
		"another name":       {"good", "bad", "KEY=good KEY=bad", "run `skep env rollback shop KEY`"},
		"part of a URL":      {"db://app:good@db/app", "db://app:app@db/app", "A=1 A=p PW=good PW=app", "run `skep env rollback shop PW`"},
		"two parts":          {"db://ann:one@db", "db://bob:two@db", "U=ann U=bob P=one P=two", "run `skep env rollback shop P U`"},
		"an earlier value":   {"good", "bad", "TOKEN=good TOKEN=wrong TOKEN=bad", "`skep env set shop TOKEN=VALUE`"},
		"not stored":         {"good", "bad", "A=1", "restore the variable that fills TOKEN, in the environment"},
		"stored again":       {"good", "bad", "TOKEN=bad TOKEN=wrong TOKEN=good", ""},
	} {
		t.Run(name, func(t *testing.T) {
			w := withFormerToken(t, c.former, c.current, nil)
			w.setVariables(c.stored)
			p := w.problemWith(problemcode.SecretRotationUndone)
			if (p == nil) != (c.want == "") || !strings.Contains(p.GetText(), c.want) {
				t.Fatalf("got %v, want %q", p, c.want)
			}
			if names, isAdvised := strings.CutPrefix(p.GetCommand(), "skep env rollback shop "); isAdvised {
				w.changeVariables(&skepv1.SetVariablesRequest{Restore: strings.Fields(names)})
				if p := w.problemWith(problemcode.SecretRotationUndone); p != nil {
					t.Errorf("after the advised command: %v", p)
				}
			}
		})
	}
}

// Deployments ignore the variable's value after a user has rotated the secret.
func TestFormerValueOfRotatedVariable(t *testing.T) {
	w := withFormerToken(t, "good", "bad", nil)
	w.setVariables("TOKEN=good")
	current := model.Clone(w.state.Secret("new"))
	current.Spec.Annotations.Indices = []*api.IndexEntry{{Key: secretspec.ReplacedIndex, Val: "digest"}}
	w.put(0, current)
	if p := w.problemWith(problemcode.SecretRotationUndone); p.GetCommand() != "skep secret rollback "+tokenSecret {
		t.Errorf("got %v", p)
	}
}

func TestFailedValueOfVariable(t *testing.T) {
	w := withFormerToken(t, "good", "bad", nil)
	w.setVariables("TOKEN=good TOKEN=bad")
	w.add(0, 1, "n1", running, running)
	v := model.Clone(w.state.Service("s"))
	v.PreviousSpec = model.Clone(v.GetSpec())
	v.GetSpec().GetTask().GetContainer().GetSecrets()[0].SecretId = "new"
	w.put(100, v)
	w.update(110, "web:1", api.UpdateStatus_PAUSED)
	w.want(120, health.Degraded, "update-paused: is the cause, run `skep env rollback shop TOKEN`, and deploy again")
	w.changeVariables(&skepv1.SetVariablesRequest{Restore: []string{"TOKEN"}})
	w.want(120, health.Degraded, "update-paused: is the cause, deploy again")
}

func TestJobsWithFormerSecret(t *testing.T) {
	job := func(name string, labels map[string]string) func(*api.ServiceSpec) {
		return func(spec *api.ServiceSpec) {
			spec.Annotations = &api.Annotations{Name: name, Labels: labels}
			spec.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{MaxConcurrent: 1, TotalCompletions: 1}}
		}
	}
	for _, edit := range []func(*api.ServiceSpec){job("web-run-1", map[string]string{workload.RunLabel: "web"}), job("migrate", nil)} {
		if p := withFormerToken(t, "good", "bad", edit).problemWith(problemcode.SecretRotationUndone); p != nil {
			t.Errorf("got %v", p)
		}
	}

	w := withFormerToken(t, "good", "bad", job("report", map[string]string{workload.ScheduleLabel: "* * * * *"}))
	if w.problemWith(problemcode.SecretRotationUndone) == nil {
		t.Error("the next run of a scheduled job has a former value, and that is no problem")
	}
	v := model.Clone(w.state.Service("s"))
	began, err := proto.Marshal(v.GetSpec())
	if err != nil {
		t.Fatal(err)
	}
	v.GetSpec().GetTask().GetContainer().GetSecrets()[0].SecretId = "new"
	w.put(0, v)
	w.write(func(tx *store.Tx) error {
		return jobs.Put(tx, rand.Reader, "s", &skepv1.JobRecord{Spec: began, Runs: []*skepv1.JobRun{{Number: 1, State: jobs.Running}}})
	})
	if jobs.Active(v, jobs.Find(w.state, "s")) == nil {
		t.Fatal("no run is in progress")
	}
	if p := w.problemWith(problemcode.SecretRotationUndone); p != nil {
		t.Errorf("with a run in progress: %v", p)
	}
}
