package orch

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
)

// withRotatedSecrets returns a task's spec with the new secret IDs substituted for rotations that do not restart the task.
func withRotatedSecrets(s *api.Service, t *api.Task) *api.TaskSpec {
	spec := model.SpecOf(t)
	for i, have := range spec.GetContainer().GetSecrets() {
		for _, want := range s.GetSpec().GetTask().GetContainer().GetSecrets() {
			if want.GetSecretName() != have.GetSecretName() || want.GetSecretId() == have.GetSecretId() || !secretspec.Spared(s.GetSpec(), t, want) {
				continue
			}
			if spec == t.GetSpec() {
				spec = model.Clone(spec)
			}
			spec.GetContainer().GetSecrets()[i].SecretId = want.GetSecretId()
		}
	}
	return spec
}
