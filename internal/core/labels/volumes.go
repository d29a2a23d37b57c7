package labels

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

// This file checks the labels of the volumes that a service mounts.

func checkCopies(key, value, _ string) error {
	if !slices.Contains([]string{volumespec.CopiesShared, volumespec.CopiesSeparate, volumespec.CopiesAuto}, value) {
		return fmt.Errorf("label %s must be %s or %s, not %.40q", key, volumespec.CopiesShared, volumespec.CopiesSeparate, value)
	}
	return nil
}

// volumeOf returns the name and the labels of the volume of a mount.
func volumeOf(m *api.Mount) *api.Annotations {
	return &api.Annotations{Name: m.GetSource(), Labels: m.GetVolumeOptions().GetLabels()}
}

// NewBadVolumeValues describes the bad values that a change introduces in the labels of a service's volumes. old is nil
// for a new service.
func NewBadVolumeValues(old, spec *api.ServiceSpec) (texts []string) {
	stored := old.GetTask().GetContainer().GetMounts()
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		var was *api.Mount
		if i := slices.IndexFunc(stored, func(o *api.Mount) bool { return o.GetSource() == m.GetSource() }); i >= 0 {
			was = stored[i]
		}
		for _, b := range NewBadValues(Volume, volumeOf(was), volumeOf(m)) {
			texts = append(texts, about(Volume, volumeOf(m), []string{b.Text})...)
		}
	}
	return texts
}

// volumeWarnings describes the labels of a service's volumes that have no effect.
func volumeWarnings(spec *api.ServiceSpec) (texts []string) {
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		texts = append(texts, about(Volume, volumeOf(m), ignored(Volume, volumeOf(m).GetLabels()))...)
	}
	return slices.Compact(texts)
}
