package backups

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file judges the mounts of one spec by its labels and the swarm's targets. The inventory adds what tasks have done.

// The labels that list the paths of mounts in the container.
const (
	IncludeLabel = volumespec.BackupLabel + ".include"
	ExcludeLabel = volumespec.BackupLabel + ".exclude"
)

// maxEntry is the longest name of a file.
const maxEntry = 255

// AllTarget returns the target that was added with --all, or nil.
func AllTarget(s *store.Snapshot) *skepv1.BackupTarget {
	for _, t := range Targets(s) {
		if t.GetAll() {
			return t
		}
	}
	return nil
}

func parsePaths(value string) (paths []string, _ error) {
	for item := range strings.SplitSeq(value, ",") {
		item = strings.TrimSpace(item)
		if !path.IsAbs(item) {
			return nil, errors.New("it must list the paths of mounts in the container, such as /data,/uploads")
		}
		paths = append(paths, path.Clean(item))
	}
	return paths, nil
}

// selection is what the labels of a service and the swarm's targets say about its backups.
type selection struct {
	spec *api.ServiceSpec
	// all is the target with --all, or nil.
	all    *skepv1.BackupTarget
	labels map[string]string
	// isOff is set if the service opts out, and hasOwn if its labels configure backups of its own.
	isOff, hasOwn    bool
	include, exclude []string
	// isInCopy is set if its stack is a copy, and none of its labels asks for backups.
	isInCopy bool
}

func selectionOf(spec *api.ServiceSpec, all *skepv1.BackupTarget) selection {
	c := selection{spec: spec, all: all, labels: Labels(spec.GetAnnotations().GetLabels())}
	c.include, _ = parsePaths(c.labels[IncludeLabel]) // nil without the label
	c.exclude, _ = parsePaths(c.labels[ExcludeLabel])
	c.isOff = c.labels[volumespec.BackupLabel] == volumespec.BackupOff
	c.hasOwn = volumespec.HasBackupSchedule(spec.GetAnnotations()) || !c.isOff && all != nil && HasSettings(c.labels)
	return c
}

// asksForBackups reports whether a label of the service asks for backups, and does not only limit them.
func (c selection) asksForBackups() bool {
	return c.hasOwn || HasSettings(c.labels) || len(c.include) > 0 || AsksBeforeDeploy(c.spec.GetAnnotations().GetLabels())
}

// HasOwn reports whether the labels of a service, which may be nil, configure backups of its own.
func HasOwn(s *store.Snapshot, service *api.Service) bool {
	spec := service.GetSpec()
	return Labeled(service) || HasSettings(spec.GetAnnotations().GetLabels()) && selectionOf(spec, AllTarget(s)).hasOwn
}

// HasSettings reports whether some labels say how to back up, and not only whether, what, and before which deployments.
func HasSettings(labels map[string]string) bool {
	for key := range labels {
		isSelection := key == IncludeLabel || key == ExcludeLabel || key == volumespec.BeforeDeployLabel
		if strings.HasPrefix(key, volumespec.BackupLabel+".") && !isSelection {
			return true
		}
	}
	return false
}

// excludes reports whether the label ExcludeLabel lists each mount of a volume. A dump needs its volumes only to find
// its node.
func (c selection) excludes(source string) bool {
	isKept := func(m *api.Mount) bool {
		return m.GetSource() == source && !slices.Contains(c.exclude, path.Clean(m.GetTarget()))
	}
	return c.labels[volumespec.BackupDumpLabel] == "" && !slices.ContainsFunc(c.spec.GetTask().GetContainer().GetMounts(), isKept)
}

func (c selection) dumps() bool { return c.hasOwn && c.labels[volumespec.BackupDumpLabel] != "" }

// ownStores reports whether the service's own backups are to have a place.
func (c selection) ownStores(p *skepv1.Place, m *api.Mount) bool {
	isAsked := volumespec.IsLocalVolume(m) || c.all != nil || slices.Contains(c.include, p.GetPath())
	return c.hasOwn && !c.dumps() && isAsked
}

// kindOf returns the kind of place that a mount is, and false if it keeps no data.
func kindOf(m *api.Mount, targets []*skepv1.BackupTarget) (_ skepv1.Place_Kind, isPlace bool) {
	switch {
	case m.GetType() == api.Mount_BIND:
		hasTarget := slices.ContainsFunc(targets, func(t *skepv1.BackupTarget) bool {
			return IsDirectory(t.GetLocation()) && hostpath.Overlap(m.GetSource(), t.GetLocation())
		})
		return skepv1.Place_DIRECTORY, hostpath.MayHoldData(m.GetSource()) && !hasTarget
	case volumespec.IsNodeVolume(m):
		return skepv1.Place_VOLUME, true
	case m.GetType() == api.Mount_VOLUME && m.GetSource() == "" && imagespec.MountedImage(m) == "":
		return skepv1.Place_ANONYMOUS_VOLUME, !m.GetReadonly()
	default:
		return skepv1.Place_DRIVER_VOLUME, volumespec.PersistsWrites(m)
	}
}

// place returns the place of a mount, or nil if it keeps no data. The place is covered if it is meant to be.
func (c selection) place(m *api.Mount, targets []*skepv1.BackupTarget) *skepv1.Place {
	kind, isPlace := kindOf(m, targets)
	if !isPlace {
		return nil
	}
	p := &skepv1.Place{Service: c.spec.GetAnnotations().GetName(), Path: path.Clean(m.GetTarget()), Kind: kind, Name: m.GetSource()}
	if kind == skepv1.Place_DIRECTORY {
		p.Name = path.Clean(p.GetName())
	}
	p.Reason = c.exclusion(p)
	if p.GetReason() != "" {
		p.Coverage = skepv1.Place_EXCLUDED
		return p
	}
	p.Reason, p.Remedy = c.obstacle(p, m)
	if p.GetReason() == "" {
		p.Coverage = skepv1.Place_COVERED
	}
	return p
}

// inCopy is the reason why the places in the copy of a stack are excluded.
const inCopy = "its stack is a copy, and no label asks for backups"

// IsExcludedByLabel reports whether a user has declared that a place needs no backup.
func IsExcludedByLabel(p *skepv1.Place) bool {
	return p.GetCoverage() == skepv1.Place_EXCLUDED && p.GetReason() != inCopy
}

// exclusion returns why a place is left out, or "".
func (c selection) exclusion(p *skepv1.Place) string {
	switch isIncluded := slices.Contains(c.include, p.GetPath()); {
	case c.isOff:
		return "its service has the label " + volumespec.BackupLabel + "=" + volumespec.BackupOff
	case slices.Contains(c.exclude, p.GetPath()):
		return "the label " + ExcludeLabel + " lists it"
	case volumespec.OptsOutOfStay(c.spec.GetAnnotations()) && !isIncluded && p.GetKind() != skepv1.Place_DIRECTORY:
		return "the label " + volumespec.StayLabel + "=false declares it disposable"
	case c.isInCopy:
		return inCopy
	default:
		return ""
	}
}

// The reason why a place is not covered that only lacks a target, and the way to cover it.
const (
	noTarget = "no backup is set up for it"
	addAll   = "add a target with `skep volume target add --all`"
)

// LacksTarget reports whether a target with --all is all that a place needs, and its service has no backups.
func LacksTarget(p *skepv1.Place) bool { return p.GetReason() == noTarget }

// obstacle returns why no backup stores a place, and the way to cover it. Both are "" if one is meant to.
func (c selection) obstacle(p *skepv1.Place, m *api.Mount) (reason, remedy string) {
	isDirectory, isGlobal := p.GetKind() == skepv1.Place_DIRECTORY, c.spec.GetGlobal() != nil || c.spec.GetGlobalJob() != nil
	switch {
	case p.GetKind() == skepv1.Place_ANONYMOUS_VOLUME:
		return "each task gets a new one", "mount a named volume there"
	case p.GetKind() == skepv1.Place_DRIVER_VOLUME:
		return "its data is not on the node's disk", "use the backups of its storage, and " + excludeAdvice(p)
	case isDirectory && (strings.Contains(p.GetName(), "{{") || len(path.Base(EntryOf(p.GetName()))) > maxEntry):
		return "its path is a template, or too long", "mount a plain, shorter path"
	case !isDirectory && isGlobal:
		return "its service is global, so each node has its own", "make the service replicated, or " + excludeAdvice(p)
	case c.ownStores(p, m), c.all != nil:
		return "", ""
	case c.dumps():
		return "the backups of its service have only a dump", addAll + ", or " + excludeAdvice(p)
	case c.hasOwn:
		return "the backups of its service have only the volumes that it writes to", includeAdvice(p) + ", or " + addAll
	default:
		return noTarget, addAll
	}
}

func includeAdvice(p *skepv1.Place) string {
	return "add " + p.GetPath() + " to the label " + IncludeLabel
}

func excludeAdvice(p *skepv1.Place) string {
	return "add " + p.GetPath() + " to the label " + ExcludeLabel
}

// Title names a place in a sentence.
func Title(p *skepv1.Place) string {
	switch {
	case p.GetKind() == skepv1.Place_ANONYMOUS_VOLUME:
		return "the anonymous volume at " + p.GetPath()
	case p.GetKind() == skepv1.Place_DIRECTORY:
		return p.GetName()
	default:
		return "volume " + p.GetName()
	}
}

// Describe says why a place is not covered, and how to cover it.
func Describe(p *skepv1.Place) string {
	return fmt.Sprintf("%s of service %s is not backed up, because %s: %s", Title(p), p.GetService(), p.GetReason(), p.GetRemedy())
}

// DescribeProblem is Describe with the way to accept that, if there is one.
func DescribeProblem(p *skepv1.Place) string {
	if p.GetReason() == tooLarge {
		return Describe(p)
	}
	return Describe(p) + ". If this is intended, an admin runs `skep backup dismiss`"
}

// Warnings returns what is known at deployment about the data that the backups of a spec leave out.
func Warnings(s *store.Snapshot, spec *api.ServiceSpec) (list []string) {
	if len(Labels(spec.GetAnnotations().GetLabels())) == 0 {
		return nil
	}
	c, targets, mounts := selectionOf(spec, AllTarget(s)), Targets(s), spec.GetTask().GetContainer().GetMounts()
	for _, m := range mounts {
		p := c.place(m, targets)
		isOfAnother := p.GetKind() == skepv1.Place_VOLUME && m.GetReadonly() // its writer answers for it
		if c.hasOwn && p != nil && p.GetCoverage() == skepv1.Place_NOT_COVERED && !isOfAnother {
			list = append(list, Describe(p))
		}
	}
	for _, listed := range slices.Concat(c.include, c.exclude) {
		if !slices.ContainsFunc(mounts, func(m *api.Mount) bool { return path.Clean(m.GetTarget()) == listed }) {
			list = append(list, fmt.Sprintf("service %s mounts nothing at %s, which its label %s or %s lists: write the path in the container",
				spec.GetAnnotations().GetName(), listed, IncludeLabel, ExcludeLabel))
		}
	}
	if gaps := Gaps(s, spec); len(gaps) > 0 {
		list = append(list, gaps[0].String())
	}
	return list
}
