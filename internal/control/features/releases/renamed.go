package releases

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// checkRenamed objects to a new service that looks like one which the files no longer have, and which would keep running
// on the same data. That is an error if labels protect the data, and otherwise a warning.
func (t *stackTrial) checkRenamed(spec *api.ServiceSpec) (warnings []string, _ error) {
	if t.stack == "" || !model.HasWritableMount(spec.GetTask()) {
		return nil, nil
	}
	now, err := t.State().Read(t.ctx)
	if err != nil {
		return nil, err
	}
	for s := range now.Services() {
		old := s.GetSpec()
		if stackname.FromLabel(old.GetAnnotations()) != t.stack || t.asks(model.NameOf(s)) || volumes.Duplicated(old, spec) == "" {
			continue
		}
		err := volumes.DuplicateError(old, spec, "deploy them together")
		if volumes.Protected(old) {
			return nil, err
		}
		warnings = append(warnings, err.Error())
	}
	return warnings, nil
}
