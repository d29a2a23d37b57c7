package takeover

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	skepclient "github.com/skep-dev/skep/client"
)

const (
	localDriver = "local"
	// anonymousLength is the length of the names that Docker generates.
	anonymousLength = 64
)

// IsAnonymous reports whether Docker has generated the name of a volume.
func IsAnonymous(name string) bool {
	return len(name) == anonymousLength && strings.Trim(name, "0123456789abcdef") == ""
}

// mounted reports whether a volume's options specify where its data is: on a server, a disk or in a directory.
func mounted(options map[string]string) bool { return options["type"] != "" && options["device"] != "" }

// holdsData reports whether the data of a volume is in the data root of its engine.
func holdsData(v *volume.Volume) bool { return v.Driver == localDriver && !mounted(v.Options) }

// An inspection is what the target reports about a volume of the source, and about its own of that name.
type inspection struct {
	skepclient.VolumeImportResult

	// sameHost is set if the target has read the source's directory. Otherwise only Mounted is known.
	sameHost bool
}

// inspectVolumes asks the target about the volumes whose data may be copied.
func (m *Move) inspectVolumes(ctx context.Context) error {
	skep := skepclient.New(m.to.API)
	for _, v := range m.from.volumes {
		if IsAnonymous(v.Name) || !holdsData(&v) {
			continue
		}
		if m.mayShareHost() && len(m.from.containers) > 0 {
			if found, err := skep.ImportVolume(ctx, m.localImport(skepclient.ImportInspect, v.Name, m.from.containers[0].ID)); err == nil {
				m.inspected[v.Name] = inspection{*found, true}
				continue
			}
		}
		found, err := skep.ImportVolume(ctx, skepclient.VolumeImport{Action: skepclient.ImportInspect, Volume: v.Name})
		if err != nil {
			return fmt.Errorf("inspect volume %s on Skep: %w", v.Name, err)
		}
		m.inspected[v.Name] = inspection{VolumeImportResult: *found}
	}
	return nil
}

// volumeSteps are the steps for the named volumes, by when they can run.
type volumeSteps struct {
	// bulk copies most of the data of volumes that are in use.
	bulk []Step
	// needed are the volumes of the services that stop or start, and others the rest.
	needed, others []Step
}

// volumes plans to copy the named volumes.
func (m *Move) volumes(decisions []*decision) (steps volumeSteps) {
	for _, v := range m.from.volumes {
		if IsAnonymous(v.Name) {
			continue
		}
		s := Step{Kind: "volume", Name: v.Name}
		s.State, s.Why = m.volume(&v, decisions)
		if s.State == Copy {
			s.do = func(ctx context.Context) error { return m.copyVolume(ctx, v) }
			if mounted(v.Options) {
				s.do = func(ctx context.Context) error { return m.describeVolume(ctx, v) }
			}
		}
		s.Notable = s.State == There && m.copyOf(v.Name).kind == trial
		if m.copiesBulk(v.Name, s.State) {
			steps.bulk = append(steps.bulk, Step{
				Kind: "bulk of volume", Name: v.Name, State: Copy, Why: size(m.inspected[v.Name].Size) + ", while it is in use",
				do: func(ctx context.Context) error { return m.copyBulk(ctx, v.Name) },
			})
		}
		if needs(decisions, v.Name) {
			steps.needed = append(steps.needed, s)
		} else {
			steps.others = append(steps.others, s)
		}
	}
	return steps
}

func size(bytes int64) string { return units.HumanSize(float64(bytes)) }

// needs reports whether a service that stops or starts mounts a volume.
func needs(decisions []*decision, name string) bool {
	return slices.ContainsFunc(decisions, func(f *decision) bool { return f.moves() && mountsVolume(f.s, name) })
}

// copiesBulk reports whether a volume gets a hidden copy while services use it, which shortens their downtime.
func (m *Move) copiesBulk(name string, state State) bool {
	writers, found := m.from.users(name), m.inspected[name]
	byServices := len(writers) > 0 && !slices.ContainsFunc(writers, func(w user) bool { return !w.service })
	return found.sameHost && found.fits() && byServices && !m.o.Live && (state == Copy || state == Waits && !found.Mounted)
}

// fits reports whether the target has space for the copy, as far as that is known.
func (i inspection) fits() bool { return i.Size-i.Staged <= i.Free }

// copyOf returns the stamp of the target's volume.
func (m *Move) copyOf(name string) stamp {
	if here := m.to.volume(name); here != nil && !m.to.hasHelper(name) {
		return parseStamp(here.Labels[RestLabel])
	}
	return stamp{}
}

// volume plans the step for one volume. It is copied while nothing writes to it. For a volume backed by a mount, only
// the options are copied. Both engines then share the data, which must not be written from both sides, not even for a
// trial.
func (m *Move) volume(v *volume.Volume, decisions []*decision) (State, string) {
	here := m.to.volume(v.Name)
	switch {
	case v.Driver != localDriver:
		return Left, "it comes from the driver " + v.Driver
	case here != nil && holdsData(here) != holdsData(v):
		return Waits, "Skep has a volume of that name with other options: remove it there"
	case holdsData(v) && here != nil:
		if state, why := m.existingVolume(v.Name, decisions); state != Copy {
			return state, why
		}
		if why := m.inspected[v.Name].Obstacle; why != "" && len(m.to.users(v.Name)) == 0 { // a trial is stopped first
			return Waits, why
		}
	}
	if why := m.writer(v, decisions); why != "" {
		return Waits, why
	}
	found := m.inspected[v.Name]
	switch {
	case !holdsData(v) && here != nil:
		return There, ""
	case !holdsData(v):
		return Copy, "its options: the data stays at " + v.Options["device"]
	case !found.fits():
		return Waits, fmt.Sprintf("it needs %s, and Skep's disk has %s free: make room there", size(found.Size-found.Staged), size(found.Free))
	}
	var notes []string
	if m.o.Live {
		notes = append(notes, "as a trial, which a cutover copies again")
	}
	if here != nil {
		notes = append(notes, "it replaces the volume that Skep has")
	}
	if !found.sameHost {
		notes = append(notes, "not checked: whether it fits on Skep's disk")
	}
	return Copy, joinNotes(notes)
}

// existingVolume decides about a volume that the target has. It returns Copy if that is to be replaced.
func (m *Move) existingVolume(name string, decisions []*decision) (State, string) {
	have, user := m.copyOf(name), m.userOnTarget(name, decisions)
	usable := m.isCurrent(name, decisions) || m.o.Live && !have.at.IsZero()
	what := "Skep's volume is not known to be a complete copy of Docker's present data"
	if have.kind == trial {
		what = "Skep's volume is a trial copy"
	}
	switch {
	case user != "" && !usable && needs(decisions, name):
		return Waits, what + ", and " + user + " uses it there: stop that first"
	case user != "" && m.o.ReplaceVolumes:
		return Left, "it is not replaced, because " + user + " uses it on Skep"
	case have.kind == trial && (user != "" || usable && !m.o.ReplaceVolumes):
		return There, what
	case user != "":
		return There, "used by " + user
	case m.o.ReplaceVolumes:
		return Copy, ""
	case usable:
		return There, ""
	case m.inspected[name].Mounted:
		return Waits, what + ", and tasks of Skep may have written to it: --replace-volumes deletes that data, and copies Docker's"
	}
	return Copy, ""
}

// userOnTarget returns a container or a service that uses a volume of the target and will not be stopped, or "".
func (m *Move) userOnTarget(name string, decisions []*decision) string {
	users := m.to.users(name)
	for _, s := range m.to.services { // its task may be about to restart
		if !resting(&s.Spec) && wantsTasks(&s.Spec) && mountsVolume(&s, name) {
			users = append(users, user{name: s.Spec.Name, service: true})
		}
	}
	for _, u := range users {
		if !u.service || !slices.ContainsFunc(decisions, func(f *decision) bool { return f.endTrial && f.s.Spec.Name == u.name }) {
			return u.name
		}
	}
	return ""
}

// isCurrent reports whether the target's volume is a complete copy, and no container of the source has written since.
func (m *Move) isCurrent(name string, decisions []*decision) bool {
	have := m.copyOf(name)
	stops := slices.ContainsFunc(decisions, func(f *decision) bool { return f.stop && mountsVolume(f.s, name) })
	if have.kind != complete || !have.completeSince(m.from.Info.Name, time.Time{}) || stops || m.from.usedSince(name, have.at) != "" {
		return false
	}
	if found := m.inspected[name]; found.sameHost {
		return found.Changed.Before(have.at)
	}
	// A container that was removed leaves no trace. Only the services that a takeover has stopped show when they last ran.
	services := slices.DeleteFunc(slices.Clone(m.from.services), func(s swarm.Service) bool { return !mountsVolume(&s, name) })
	return len(services) > 0 && !slices.ContainsFunc(services, func(s swarm.Service) bool {
		return !resting(&s.Spec) || have.at.Before(m.stopped(&s).at)
	})
}

// writer says which container of the source keeps a volume from being copied, and what to do; otherwise "".
func (m *Move) writer(v *volume.Volume, decisions []*decision) string {
	for _, w := range m.from.users(v.Name) {
		stops := slices.ContainsFunc(decisions, func(f *decision) bool { return f.stop && w.service && f.s.Spec.Name == w.name })
		switch {
		case m.o.Live && holdsData(v) || stops:
		case w.service:
			return fmt.Sprintf("service %s uses it on Docker: --stop-source stops services", w.name)
		case w.project != "":
			return fmt.Sprintf("container %s uses it: %s", w.name, projectAdvice(w.project))
		default:
			return fmt.Sprintf("container %s uses it: stop that first, and keep Docker from restarting it, with `%s && %s`", w.name,
				m.from.command("update", "--restart=no", w.name), m.from.command("stop", w.name))
		}
	}
	return ""
}
