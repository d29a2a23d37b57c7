package admission

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/core/store"
)

// ValidateVolume checks the spec of a cluster volume in isolation.
func ValidateVolume(spec *api.VolumeSpec) error {
	if err := ValidatePayloadName(spec.GetAnnotations()); err != nil {
		return err
	}
	name := spec.GetAnnotations().GetName()
	if driver := spec.GetDriver().GetName(); driver == "" || driver == "local" || strings.ContainsAny(driver, " \n") {
		return model.Invalidf("volume %s: a cluster volume needs a CSI driver, not %q: name one with --driver", name, driver)
	}
	if spec.GetAccessMode().GetAccessType() == nil {
		return model.Invalidf("volume %s: it has no access type: set --type to mount or block", name)
	}
	mode := spec.GetAccessMode()
	if fs := mode.GetMount().GetFsType(); slices.Contains([]string{"ext2", "ext3", "ext4", "xfs", "btrfs", "f2fs"}, fs) &&
		!clustervol.Exclusive(mode) && mode.GetSharing() != api.VolumeAccessMode_READ_ONLY {
		return model.Invalidf("volume %s: %s is corrupted if a second node mounts it, even for a read-only task: use --scope single", name, fs)
	}
	if group := spec.GetGroup(); group != "" {
		if err := ValidatePayloadName(&api.Annotations{Name: group}); err != nil {
			return model.Invalidf("volume %s: group %q: %v", name, group, err)
		}
	}
	if id, ok := spec.GetAnnotations().GetLabels()[clustervol.AdoptLabel]; ok && id == "" {
		return model.Invalidf("volume %s: label %s is empty: set it to the driver's ID of the storage", name, clustervol.AdoptLabel)
	}
	wanted := spec.GetAccessibilityRequirements()
	for _, t := range slices.Concat(wanted.GetRequisite(), wanted.GetPreferred()) {
		for key, value := range t.GetSegments() {
			if key == "" || value == "" {
				return model.Invalidf("volume %s: topology %q must be KEY=VALUE", name, key+"="+value)
			}
		}
	}
	return validateSizes(name, spec.GetCapacityRange())
}

func validateSizes(name string, r *api.CapacityRange) error {
	if least, most := r.GetRequiredBytes(), r.GetLimitBytes(); least < 0 || most < 0 || most > 0 && most < least {
		return model.Invalidf("volume %s: the required size of %d bytes must be between 0 and the limit of %d bytes", name, least, most)
	}
	return nil
}

// CompleteVolume checks a new cluster volume against the state. It replaces the IDs of its secrets with their names,
// which survive a rotation.
func CompleteVolume(s *store.Snapshot, v *api.Volume) error {
	name := model.NameOf(v)
	for other := range clustervol.All(s.Whole()) {
		switch id := clustervol.Adopted(v); {
		case strings.EqualFold(model.NameOf(other), name) && other.GetPendingDelete():
			return model.Errorf(model.Exists, "volume %s is still being removed: wait, or see `skep status`", name)
		case strings.EqualFold(model.NameOf(other), name):
			return model.Errorf(model.Exists, "volume %s already exists", name)
		case id != "" && clustervol.SameDriver(clustervol.Driver(other), clustervol.Driver(v)) &&
			cmp.Or(other.GetVolumeInfo().GetVolumeId(), clustervol.Adopted(other)) == id:
			return model.Errorf(model.Exists, "volume %s: the storage %s is already the volume %s: use that one", name, id, model.NameOf(other))
		}
	}
	for _, ref := range v.GetSpec().GetSecrets() {
		secret := cmp.Or(s.Secret(ref.GetSecret()), s.Secret(s.IDByName(model.Secrets, ref.GetSecret())))
		switch {
		case ref.GetKey() == "":
			return model.Invalidf("volume %s: secret %s has no key: write --secret KEY=SECRET", name, ref.GetSecret())
		case secret == nil || secret.GetInternal():
			return model.Invalidf("volume %s: secret not found: %s", name, ref.GetSecret())
		case secret.GetSpec().GetDriver() != nil || secret.GetSpec().GetTemplating() != nil || !utf8.Valid(secret.GetSpec().GetData()):
			return model.Invalidf("volume %s: secret %s must be text that is stored in the swarm, without a driver or a template",
				name, ref.GetSecret())
		}
		ref.Secret = model.NameOf(secret)
	}
	return nil
}

// CheckVolumeGrowth checks the new sizes of a cluster volume. They may withdraw a growth that has not happened.
func CheckVolumeGrowth(v *api.Volume, sizes *api.CapacityRange) error {
	name, required, has := model.NameOf(v), sizes.GetRequiredBytes(), v.GetVolumeInfo().GetCapacityBytes()
	switch {
	case v.GetVolumeInfo() == nil:
		return model.Errorf(model.Precondition, "volume %s is not created yet, so its size cannot change: wait, or see `skep status`", name)
	case required > 0 && required < has && required != v.GetSpec().GetCapacityRange().GetRequiredBytes():
		return model.Invalidf("volume %s has %d bytes and cannot shrink to %d: copy its data to a new volume", name, has, required)
	}
	return validateSizes(name, sizes)
}

// validateClusterMount checks a mount of type cluster in isolation.
func validateClusterMount(m *api.Mount) error {
	switch source := m.GetSource(); {
	case source == "" || source == volumespec.GroupPrefix:
		return model.Invalidf("mount %s: a mount of type cluster needs a source: the name of a volume, or group:NAME", m.GetTarget())
	case strings.Contains(source, "{{"):
		return model.Invalidf("mount %s: the source of a mount of type cluster cannot be a template: "+
			"use group:NAME to give each replica its own volume", m.GetTarget())
	case m.GetVolumeOptions() != nil || m.GetBindOptions() != nil || m.GetTmpfsOptions() != nil:
		return model.Invalidf("mount %s: a mount of type cluster has no options: set them when you create the volume", m.GetTarget())
	}
	return nil
}

// clusterMountWarnings warns of mounts for which no volume exists, and of replicas that cannot share their volume.
func clusterMountWarnings(s *store.Snapshot, spec *api.ServiceSpec) []string {
	var list []string
	name := spec.GetAnnotations().GetName()
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		if !volumespec.IsClusterMount(m) {
			continue
		}
		v := clustervol.Find(s, m.GetSource())
		if v != nil && v.GetSpec().GetAccessMode().GetSharing() == api.VolumeAccessMode_NONE && spec.GetReplicated().GetReplicas() > 1 {
			list = append(list, fmt.Sprintf("service %s has several replicas, but only one task can use cluster volume %s: "+
				"mount group:NAME to give each replica its own volume", name, m.GetSource()))
		}
	}
	return list
}
