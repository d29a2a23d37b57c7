package releases

import (
	"cmp"
	"fmt"
	"path"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/warning"
)

// This file keeps a deployment from starting a second writer on the data of a service that it leaves running, as after a
// rename without --prune.

// checkRenamed refuses a new service that would write to the data of one that the deployment leaves running, if that is
// protected or runs the same program. Otherwise it warns. It also gives the warnings that the same change of the mounts
// would get in an update.
func (t *stackTrial) checkRenamed(spec *api.ServiceSpec) (warnings []warning.Warning, _ error) {
	if t.stack == "" || !volumespec.HasWritableMount(spec.GetTask()) {
		return nil, nil
	}
	for _, other := range t.omitted() {
		old := other.GetSpec()
		mounts := old.GetTask().GetContainer().GetMounts()
		if slices.ContainsFunc(mounts, func(m *api.Mount) bool {
			return volumespec.IsLocalVolume(m) && volumespec.MountTarget(spec.GetTask(), m.GetSource()) != ""
		}) {
			warnings = append(warnings, t.markProtected(old, admission.DataWarnings(old, spec))...)
			mounts = slices.DeleteFunc(slices.Clone(mounts), func(m *api.Mount) bool { return !volumespec.IsImplicit(m) })
		}
		if !t.isInFiles(other) {
			warnings = append(warnings, t.abandonedVolumes(old, spec, mounts)...)
		}
		mount := volumes.CommonMount(old.GetTask(), spec.GetTask())
		if mount == "" || t.hasRemoved(other) {
			continue
		}
		if data := cmp.Or(t.protectedMount(other, spec), volumes.Duplicated(old, spec)); data != "" {
			return nil, model.Errorf(model.Precondition, "%s", t.secondWriter(other, spec, data))
		}
		warnings = append(warnings, warning.Warning{Code: warning.SecondWriter, Text: t.secondWriter(other, spec, mount)})
	}
	return warnings, nil
}

// abandonedVolumes warns of a new service that appears to be an old one, renamed together with its volume: it has other
// storage at the path of one of the old one's mounts, and no service of the files mounts the old volume.
func (t *stackTrial) abandonedVolumes(old, spec *api.ServiceSpec, mounts []*api.Mount) (warnings []warning.Warning) {
	for _, was := range mounts {
		isKept := slices.ContainsFunc(t.asked, func(s *api.ServiceSpec) bool {
			return volumespec.MountTarget(s.GetTask(), was.GetSource()) != ""
		})
		isReplaced := slices.ContainsFunc(spec.GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
			return volumespec.PersistsWrites(m) && path.Clean(m.GetTarget()) == path.Clean(was.GetTarget())
		})
		isImplicit := volumespec.IsImplicit(was) && !t.isDisposable(old.GetAnnotations().GetName(), path.Clean(was.GetTarget()))
		if !isReplaced || isKept || !isImplicit && !admission.HoldsData(was) {
			continue
		}
		advice := "mount the same source"
		if isImplicit {
			advice = keepAdvice(was)
		}
		text := fmt.Sprintf("service %s starts without the data in %s, which service %s has at %s: if it replaces that service, %s",
			spec.GetAnnotations().GetName(), was.GetSource(), old.GetAnnotations().GetName(), was.GetTarget(), advice)
		needsConsent := isImplicit || t.hasProtectedData(old, was)
		warnings = append(warnings, warning.Warning{Code: warning.MountReplaced, Text: text, Protected: needsConsent})
	}
	return warnings
}

// omitted returns the services of the stack that are not in the request, except for jobs and one-off commands.
func (t *stackTrial) omitted() (list []*api.Service) {
	for s := range t.before.ServicesOfStack(t.stack) {
		a := s.GetSpec().GetAnnotations()
		ends := model.IsJob(s.GetSpec()) || workload.OneOffOf(a) != ""
		if stackname.FromLabel(a) == t.stack && !t.asks(a.GetName()) && !ends {
			list = append(list, s)
		}
	}
	return list
}

// hasRemoved reports whether the deployment has pruned a service.
func (t *stackTrial) hasRemoved(s *api.Service) bool {
	return t.State().Unscoped().View().Service(s.GetId()) == nil
}

// isInFiles reports whether the files have a service that is not in the request, because of --service or a profile.
func (t *stackTrial) isInFiles(s *api.Service) bool {
	return slices.Contains(t.inactive, model.NameOf(s))
}

// protectedMount is volumes.ProtectedMount for a service that is not in the files, and otherwise "".
func (t *stackTrial) protectedMount(other *api.Service, spec *api.ServiceSpec) string {
	if t.isInFiles(other) {
		return ""
	}
	return volumes.ProtectedMount(t.before, other.GetSpec(), spec)
}

// secondWriter describes two writers of a mount, and the ways to avoid or to accept that.
func (t *stackTrial) secondWriter(other *api.Service, spec *api.ServiceSpec, mount string) string {
	text := fmt.Sprintf("service %s would write to %s beside service %s, which ", spec.GetAnnotations().GetName(), mount, model.NameOf(other))
	if t.isInFiles(other) { // --prune does not remove it
		return text + "this deployment leaves running. Two servers corrupt a database: remove it first with `skep rm --service " +
			model.NameOf(other) + "`, or deploy both services together"
	}
	text += "is not in the files. Two servers corrupt a database: if this is a rename, deploy with --prune; " +
		"otherwise put both services into the files"
	if gitsource.Records().Resource(t.before.Whole(), t.stack) != nil {
		text += ". To prune in deployments from git, an admin repeats the stack's `skep git add` command with --prune"
	}
	return text
}
