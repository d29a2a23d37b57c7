package restores

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/anonymous"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file decides which data of its source each volume of a copy gets.

// origin is a mount in which a service of the source may keep data.
type origin struct {
	service *api.Service
	mount   *api.Mount
	// name is that of the volume, which may be a template, or the path of the directory.
	name string
}

func (o origin) isDirectory() bool { return o.mount.GetType() == api.Mount_BIND }

func originsOf(s *store.Snapshot, source string) (list []origin, _ error) {
	services := stackcopies.Services(s, source)
	if len(services) == 0 {
		return nil, model.Errorf(model.NotFound, "there is no stack %s to copy the data from: `skep ls` lists the stacks", source)
	}
	for _, service := range services {
		for _, m := range service.GetSpec().GetTask().GetContainer().GetMounts() {
			o := origin{service, m, stackcopies.SourceOf(service.GetSpec(), m)}
			isVolume := m.GetType() == api.Mount_CLUSTER || m.GetType() == api.Mount_VOLUME && o.name != "" && imagespec.MountedImage(m) == ""
			if isVolume || o.isDirectory() && hostpath.MayHoldData(o.name) {
				list = append(list, o)
			}
		}
	}
	return list, nil
}

// usesOf returns the places with a name that the services of a stack have.
func usesOf(places []*skepv1.Place, stack, name string) []*skepv1.Place {
	return slices.DeleteFunc(slices.Clone(places), func(p *skepv1.Place) bool {
		return p.GetName() != name || !stackname.Contains(stack, p.GetService())
	})
}

// matching is one call of Match.
type matching struct {
	*Copy

	origins []origin
	places  []*skepv1.Place
	// taken has the source of the copy's mounts that gets each origin, by the name of the origin.
	taken map[string]string
}

// Match gives each missing volume of a copy its Place, or the reason why it starts empty. The error lists all data that
// the copy cannot get. The caller has checked that the user may read the source.
func (c *Copy) Match() error {
	origins, err := originsOf(c.s, c.Record.GetSource())
	if err != nil {
		return err
	}
	m := &matching{Copy: c, origins: origins, places: backups.Take(c.s).Places(), taken: map[string]string{}}
	m.addImplicit()
	if err := m.checkSeparate(); err != nil {
		return err
	}
	for _, v := range c.Volumes {
		if o := m.named(v); o != nil {
			m.taken[o.name] = v.source
		}
	}
	var obstacles []string
	for _, v := range c.Volumes {
		o, err := m.originOf(v)
		if err == nil && !v.GetKept() && v.Restore == nil {
			err = m.locate(v, o)
		}
		if err != nil && !v.GetKept() && !slices.Contains(obstacles, err.Error()) {
			obstacles = append(obstacles, err.Error())
		}
	}
	if len(obstacles) > 0 {
		return model.Errorf(model.Precondition, "the data of stack %s cannot be copied, and nothing was changed\n%s",
			c.Record.GetSource(), strings.Join(obstacles, "\n"))
	}
	return m.checkLeftOut()
}

// checkSeparate returns why a new copy would have something that is not its own.
func (m *matching) checkSeparate() error {
	if !m.IsNew {
		return nil
	}
	for _, v := range m.Volumes {
		if v.exists || v.Restore != nil || len(volumes.MountedBy(m.s, v.GetName())) > 0 {
			return model.Errorf(model.Exists, "stack %s is no copy, and has volume %s, which --data-from does not replace: "+
				"name a new stack with --name", m.Record.GetStack(), v.GetName())
		}
	}
	for _, spec := range m.specs {
		if faults := stackcopies.Faults(m.s, m.Record, spec); len(faults) > 0 {
			return model.Invalidf("service %s: %s", spec.GetAnnotations().GetName(), faults[0])
		}
	}
	return nil
}

// isCounterpart reports whether a service of the source has the same name in the compose file as one of the copy.
func (m *matching) isCounterpart(service *api.Service, spec *api.ServiceSpec) bool {
	return strings.EqualFold(stackcopies.ShortName(m.Record.GetSource(), model.NameOf(service)),
		stackcopies.ShortName(m.Record.GetStack(), spec.GetAnnotations().GetName()))
}

// addImplicit adds the volumes that the deployment will name for the copy, as it has for the source.
func (m *matching) addImplicit() {
	for _, o := range m.origins {
		for _, spec := range m.specs {
			isNamedThere := func(own *api.Mount) bool {
				isUnnamed := own.GetType() == api.Mount_VOLUME && own.GetSource() == ""
				return path.Clean(own.GetTarget()) == path.Clean(o.mount.GetTarget()) && !isUnnamed
			}
			hasOwn := slices.ContainsFunc(spec.GetTask().GetContainer().GetMounts(), isNamedThere)
			if !volumespec.IsImplicit(o.mount) || !m.isCounterpart(o.service, spec) || hasOwn || !anonymous.Keeps(spec) {
				continue
			}
			own := model.Clone(o.mount)
			own.Source = spec.GetAnnotations().GetName() + strings.TrimPrefix(o.name, model.NameOf(o.service))
			m.addMount(spec, own)
		}
	}
}

// named returns the volume of the source that has the same name in the compose file as one of the copy, or nil.
func (m *matching) named(v *CopyVolume) *origin {
	short := stackcopies.ShortName(m.Record.GetStack(), v.source)
	for _, name := range []string{m.Record.GetSource() + "_" + short, short} {
		if i := slices.IndexFunc(m.origins, func(o origin) bool { return strings.EqualFold(o.name, name) }); i >= 0 {
			return &m.origins[i]
		}
	}
	return nil
}

// originOf returns what a volume stands for, or nil: the volume of the same name, or else what the same service of the
// source mounts at the same path.
func (m *matching) originOf(v *CopyVolume) (found *origin, _ error) {
	if o := m.named(v); o != nil {
		return o, nil
	}
	var parts []origin
	for _, own := range v.mounts {
		i := slices.IndexFunc(m.origins, func(o origin) bool {
			return m.isCounterpart(o.service, own.spec) && path.Clean(o.mount.GetTarget()) == path.Clean(own.mount.GetTarget())
		})
		if i < 0 {
			continue
		}
		switch o, other := m.origins[i], m.taken[m.origins[i].name]; {
		case other != "" && other != v.source:
		case m.hasSameRoot(o, own.mount) && (found == nil || found.name == o.name):
			found = &o
		default:
			parts = append(parts, o)
		}
	}
	for _, o := range parts {
		isInBackup := found != nil && o.isDirectory() && hostpath.Within(found.name, o.name) && m.directoryAt(o.name) == nil
		if !isInBackup {
			return nil, fmt.Errorf("volume %s would have %s of service %s as one of its parts, but a backup is restored as a whole volume: "+
				"mount a named volume at %s", v.GetName(), o.name, model.NameOf(o.service), o.mount.GetTarget())
		}
	}
	if found != nil {
		m.taken[found.name] = v.source
	}
	return found, nil
}

// directoryAt returns the directory of the record with a path, or nil.
func (m *matching) directoryAt(name string) *skepv1.SourceDirectory {
	list := m.Record.GetDirectories()
	if i := slices.IndexFunc(list, func(d *skepv1.SourceDirectory) bool { return d.GetPath() == name }); i >= 0 {
		return list[i]
	}
	return nil
}

// hasSameRoot reports whether a mount of the copy shows the same files as an origin, if its volume has the backup of that.
func (m *matching) hasSameRoot(o origin, own *api.Mount) bool {
	subpath := o.mount.GetVolumeOptions().GetSubpath()
	if m.directoryAt(o.name).GetFile() { // it becomes the only entry of its volume
		subpath = path.Base(o.name)
	}
	return own.GetVolumeOptions().GetSubpath() == subpath
}

// locate gives a volume the place of its origin, which may be nil, or the reason why it starts empty.
func (m *matching) locate(v *CopyVolume, o *origin) error {
	source := m.Record.GetSource()
	if o == nil {
		v.Reason = "stack " + source + " has no such data"
		return nil
	}
	name, hasReplica := m.placeName(v, *o)
	if !hasReplica {
		v.Reason = "service " + model.NameOf(o.service) + " has fewer replicas"
		return nil
	}
	v.Origin = name
	uses := usesOf(m.places, source, name)
	if len(uses) == 0 { // the inventory has the template of a volume whose copies it does not know
		uses = usesOf(m.places, source, o.mount.GetSource())
	}
	deciding := slices.DeleteFunc(slices.Clone(uses), func(p *skepv1.Place) bool { return !m.writes(p) })
	if len(deciding) == 0 {
		deciding = uses
	}
	kept := slices.DeleteFunc(slices.Clone(deciding), backups.IsExcludedByLabel)
	isElsewhere := func(p *skepv1.Place) bool { return p.GetNodeId() != "" && p.GetNodeId() != nodeOfFirst(kept) }
	stored := slices.IndexFunc(kept, func(p *skepv1.Place) bool { return p.GetBackedUpAt() != nil })
	switch {
	case len(uses) > 0 && len(kept) == 0:
		v.Reason = fmt.Sprintf("%s of service %s is not backed up: %s", name, deciding[0].GetService(), deciding[0].GetReason())
		m.noteDump(*o)
	case slices.ContainsFunc(kept, isElsewhere) || strings.Contains(v.source, ".Node."):
		return fmt.Errorf("several nodes have their own %s, and a copy cannot tell which to get: give each replica a volume with "+
			"{{.Task.Slot}} in its name, or add %s to the label %s", name, o.mount.GetTarget(), backups.ExcludeLabel)
	case stored >= 0:
		v.Place = kept[stored]
	case m.isUnused(*o, name):
		v.Reason = "no task of stack " + source + " has started on " + name
	case len(kept) == 0:
		return fmt.Errorf("%s of service %s has no backup: back up the service that writes to it", name, model.NameOf(o.service))
	default:
		return errors.New(lackOfBackup(kept[0]))
	}
	return nil
}

func nodeOfFirst(places []*skepv1.Place) (nodeID string) {
	for _, p := range places {
		nodeID = cmp.Or(nodeID, p.GetNodeId())
	}
	return nodeID
}

// placeName returns the name of the source's place for a volume of the copy.
func (m *matching) placeName(v *CopyVolume, o origin) (_ string, hasReplica bool) {
	if o.isDirectory() || !strings.Contains(o.name, ".Task.Slot") {
		return o.name, true
	}
	records := slices.DeleteFunc(volumes.Replicas(m.s, model.NameOf(o.service)), func(r *skepv1.SlotVolumes) bool {
		return volumes.Surplus(m.s, r)
	})
	switch replica := max(1, v.replica); {
	case len(records) == 0:
		return volumeName(o.service.GetSpec(), o.mount, replica), true
	case replica > uint64(len(records)):
		return "", false
	default:
		return volumeName(o.service.GetSpec(), o.mount, records[replica-1].GetSlot()), true
	}
}

// writes reports whether the mount of a place is writable.
func (m *matching) writes(p *skepv1.Place) bool {
	return slices.ContainsFunc(m.origins, func(o origin) bool {
		return model.NameOf(o.service) == p.GetService() && path.Clean(o.mount.GetTarget()) == p.GetPath() && !o.mount.GetReadonly()
	})
}

// isUnused reports whether an origin is a local volume that cannot have data yet. name is that of its place.
func (m *matching) isUnused(o origin, name string) bool {
	hasStarted := func(other origin) bool {
		return other.name == o.name && slices.ContainsFunc(slices.Collect(m.s.TasksByService(other.service.GetId())), model.Started)
	}
	return volumespec.IsNodeVolume(o.mount) && !volumes.MayHaveData(m.s, name) && !slices.ContainsFunc(m.origins, hasStarted)
}

// lackOfBackup says why a place has no backup of its files, and how to get one.
func lackOfBackup(p *skepv1.Place) string {
	switch p.GetCoverage() {
	case skepv1.Place_COVERED:
		return fmt.Sprintf("%s of service %s has no backup of its files yet: make one with `skep volume backup %s`",
			backups.Title(p), p.GetService(), printable.Command(p.GetName()))
	case skepv1.Place_EXCLUDED:
		return fmt.Sprintf("%s of service %s is not backed up, because %s: give the service the label %s",
			backups.Title(p), p.GetService(), p.GetReason(), volumespec.BackupLabel)
	default:
		return backups.Describe(p)
	}
}

// noteDump warns if the data of an origin that is excluded has a dump instead.
func (m *matching) noteDump(o origin) {
	if o.service.GetSpec().GetAnnotations().GetLabels()[volumespec.BackupDumpLabel] != "" {
		m.warn(fmt.Sprintf("the dump of service %s is not loaded into the copy: `skep volume dump %[1]s` prints it", model.NameOf(o.service)))
	}
}

func (m *matching) warn(text string) {
	if !slices.Contains(m.Warnings, text) {
		m.Warnings = append(m.Warnings, text)
	}
}

// checkLeftOut warns of the data that the source writes and a new copy does not mount. It fails if that is all of it.
func (m *matching) checkLeftOut() error {
	var names []string
	for _, o := range m.origins {
		isTaken := m.taken[o.name] != "" || o.isDirectory() && m.directoryAt(o.name).GetFile() // a file comes from the project
		holdsData := !o.mount.GetReadonly() && !volumespec.IsImplicit(o.mount)
		if m.IsNew && !isTaken && holdsData && !slices.Contains(names, o.name) {
			names = append(names, o.name)
		}
	}
	isVolume := func(name string) bool { return !backups.IsDirectory(name) }
	switch {
	case len(m.taken) == 0 && slices.ContainsFunc(names, isVolume):
		return model.Errorf(model.Precondition, "the compose files mount none of the data of stack %s, which is in %s: "+
			"deploy the files of that stack, or name another in --data-from", m.Record.GetSource(), strings.Join(names, ", "))
	case len(names) > 0:
		m.warn("not copied, because the compose files have no volume for it: " + strings.Join(names, ", "))
	}
	return nil
}
