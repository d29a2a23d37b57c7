package authz

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// CheckEntry denies an operator entry to a task that has more rights than that operator, which only an admin can have
// given it. name is what the error calls it.
func (v *View) CheckEntry(spec *api.ServiceSpec, name string) error {
	if by := admissionrules.HostAccess(spec, admissionrules.AllowanceOf(v.State, v.Scope, spec.GetAnnotations().GetName())); len(by) > 0 {
		return model.Errorf(model.Denied, "permission denied: %s has %s, so entering it needs the role admin", name, by[0])
	}
	if gitsource.IsJobName(spec.GetAnnotations().GetName()) {
		return model.Errorf(model.Denied,
			"permission denied: %s receives the credentials of a git repository, so entering it needs the role admin", name)
	}
	if g := apigrant.Of(spec.GetAnnotations()); !(users.Access{Role: users.Operator, Scope: v.Scope}).Covers(g) {
		return model.Errorf(model.Denied, "permission denied: the API socket of %s is %s, so entering it needs the role admin", name, g)
	}
	return nil
}

// CheckVolumeEntry denies an operator the files of a volume, unless that operator may enter all that mounts it.
func (v *View) CheckVolumeEntry(volume string) error {
	if !v.Scope.Holds(volume) {
		return model.Errorf(model.Denied, "permission denied: volume %s is outside your scope: ask an admin", volume)
	}
	for _, spec := range volumes.MountedBy(v.State, volume) {
		service := spec.GetAnnotations().GetName()
		if !v.Scope.Holds(service) {
			return model.Errorf(model.Denied, "permission denied: a service outside your scope mounts volume %s: ask an admin", volume)
		}
		if err := v.CheckEntry(spec, "service "+service+", which mounts volume "+volume+","); err != nil {
			return err
		}
	}
	return nil
}
