package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// formerSecret returns the name of a secret of which a spec uses a former value, "" if there is none.
func (e *evaluation) formerSecret(spec *api.TaskSpec) string {
	for _, r := range spec.GetContainer().GetSecrets() {
		if history.RotatedAway(e.State, r) {
			return r.GetSecretName()
		}
	}
	return ""
}

// rotatedSecret returns the name of a secret whose rotation is the service's last change, "" if there is none.
func (e *evaluation) rotatedSecret(v *service) string {
	name := e.formerSecret(v.record.GetPreviousSpec().GetTask())
	if name == "" || !slices.ContainsFunc(v.record.GetSpec().GetTask().GetContainer().GetSecrets(), func(r *api.SecretReference) bool {
		return r.GetSecretName() == name
	}) {
		return ""
	}
	return name
}

// secretProblems reports the services that have a secret's former value: they were rolled back, or not deployed
// with the new one.
func secretProblems(e *evaluation) []*skepv1.Problem {
	isFormer := func(s *api.Secret) bool { return secretspec.FormerValueOf(s) != "" }
	if !slices.ContainsFunc(slices.Collect(e.State.Secrets()), isFormer) {
		return nil
	}
	var stale Groups
	for _, v := range e.services {
		if name := e.formerSecret(v.record.GetSpec().GetTask()); name != "" {
			stale.Add(name, v.GetName(), time.Time{})
		}
	}
	return stale.Problems(Type{problemcode.SecretRotationUndone, Soon, OfServices}, func(secret string, names []string) *skepv1.Problem {
		return &skepv1.Problem{
			Text: fmt.Sprintf("%s: a previous value of secret %s is in use, and the next deployment applies the current one. To prevent that, "+
				"run `skep secret rollback %[2]s`",
				subject("service", names), secret),
			Command: "skep secret rollback " + secret,
		}
	})
}
