package agent

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/model"
)

// rootRule returns the callback that enforces the no-root policy when a task's container would run as root, or nil
// if the policy is off. It also returns an error during the backoff after a refusal, because the slot's next task has
// the same image.
func (m *managed) rootRule(task *api.Task) (func() error, error) {
	switch admissionrules.Mode(task.GetAnnotations().GetLabels()[model.NoRootLabel]) {
	case "", admissionrules.Off:
		return nil, nil
	case admissionrules.Warn:
		return func() error {
			m.asRoot = true
			return nil
		}, nil
	default:
		image := task.GetSpec().GetContainer().GetImage()
		key := image + " " + task.GetSpec().GetContainer().GetUser()
		return func() error {
			f := admissionrules.ImageRoot(image)
			f.Refused = true
			err := model.Errorf(model.Denied, "%s", f.Text(task.GetServiceAnnotations().GetName()))
			m.w.roots.note(key, err)
			return err
		}, m.w.roots.backoffError(key)
	}
}
