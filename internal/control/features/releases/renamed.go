package releases

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// checkRenamed objects to a new service that writes to the same data as one which the files no longer have.
// That is an error if they run the same program, and otherwise a warning. It also gives the
// warnings that the same change of the mounts would get in an update.
func (t *stackTrial) checkRenamed(spec *api.ServiceSpec) (warnings []string, _ error) {
	if t.stack == "" || !volumespec.HasWritableMount(spec.GetTask()) {
		return nil, nil
	}
	now, err := t.State().Read(t.ctx)
	if err != nil {
		return nil, err
	}
	for s := range t.before.ServicesOfStack(t.stack) {
		old := s.GetSpec()
		if stackname.FromLabel(old.GetAnnotations()) != t.stack || t.asks(model.NameOf(s)) || model.IsJob(old) {
			continue
		}
		if slices.ContainsFunc(old.GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
			return volumespec.IsLocalVolume(m) && volumespec.MountTarget(spec.GetTask(), m.GetSource()) != ""
		}) {
			warnings = append(warnings, admission.DataWarnings(old, spec)...)
		}
		mount := volumes.CommonMount(old.GetTask(), spec.GetTask())
		switch {
		case mount == "" || now.Service(s.GetId()) == nil: // --prune has removed it
		case volumes.Exclusive(old) && volumes.Duplicated(old, spec) != "":
			return nil, volumes.DuplicateError(old, spec, "deploy them together")
		case volumes.Duplicated(old, spec) != "":
			return nil, model.Errorf(model.Precondition, "service %s would run the same program on %s as service %s, which is not in the files. "+
				"Two servers corrupt a database: if this is a rename, deploy with --prune; otherwise put both services into the files",
				spec.GetAnnotations().GetName(), mount, model.NameOf(s))
		default:
			warnings = append(warnings, fmt.Sprintf("service %s writes to %s, and so does service %s, which is not in the files. "+
				"Two servers corrupt a database: if this is a rename, deploy with --prune", spec.GetAnnotations().GetName(), mount, model.NameOf(s)))
		}
	}
	return warnings, nil
}
