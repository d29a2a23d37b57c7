package takeover

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// A decision is the decision about one service of the source.
type decision struct {
	s     *swarm.Service
	state State
	why   string
	stop  bool // stop its tasks on the source
	// endTrial stops its tasks on the target first.
	endTrial bool
}

// moves reports whether the service stops on the source, or starts on the target.
func (f *decision) moves() bool { return f.stop || f.state == Start }

func joinNotes(notes []string) string { return strings.Join(notes, "; ") }

// decisions returns the decisions for all services. It never stops a service that could not start on the target.
func (m *Move) decisions() []*decision {
	var out []*decision
	for i := range m.from.services {
		out = append(out, m.decision(&m.from.services[i]))
	}
	// A service that stays on the source keeps its volumes there, and with them the other services that use them.
	for changed := true; changed; {
		changed = false
		for _, f := range out {
			if why := m.waitingVolume(f, out); why != "" {
				*f, changed = decision{s: f.s, state: Waits, why: why}, true
			}
		}
	}
	return out
}

// waitingVolume says which volume keeps a service from moving, or returns "".
func (m *Move) waitingVolume(f *decision, all []*decision) string {
	for _, v := range m.from.volumes {
		if !f.moves() || !mountsVolume(f.s, v.Name) {
			continue
		}
		switch state, why := m.volume(&v, all); {
		case state == Waits:
			return "volume " + v.Name + " waits: " + why
		case v.Driver != localDriver && m.to.volume(v.Name) == nil: // a task would get an empty local volume
			return "volume " + v.Name + " comes from the driver " + v.Driver + ": create it on Skep"
		}
	}
	return ""
}

func (m *Move) decision(s *swarm.Service) *decision {
	f := &decision{s: s, state: Copy}
	here := m.to.service(s.Spec.Name)
	_, problems, notes := m.translate(s)
	job := isJob(&s.Spec)
	runs := !job && !resting(&s.Spec)
	runsHere := here != nil && !resting(&here.Spec)
	replacesTrial := runsHere && runs && m.o.StopSource && m.onTrial(here)
	far := strings.Join(m.farHosts(m.stopped(s).hosts), ", ")
	if why := m.uncopied(s); why != "" && m.o.Start && resting(&s.Spec) && !m.o.Live {
		problems = append(problems, why)
	}
	if why := m.missingImage(s); why != "" {
		// Between the stop and the start, the import on another host can still bring the image.
		if m.o.Start || m.o.StopSource && runs && len(m.farHosts(m.taskHosts(s))) == 0 {
			problems = append(problems, why)
		} else {
			notes = append(notes, why)
		}
	}
	if len(localVolumes(s)) > 0 && len(m.stopped(s).hosts) == 0 && len(m.from.nodes) > 1 {
		notes = append(notes, "not checked: whether other hosts have its volumes")
	}
	if m.o.Live && m.o.Start {
		notes = append([]string{"as a trial"}, notes...)
	}
	switch {
	case runsHere && !replacesTrial && runs && m.o.StopSource && m.stillRuns(s):
		f.state, f.why = Waits, "it runs on both Skep and Docker: remove it on one of them"
	case runsHere && !replacesTrial:
		f.state = There
		if m.onTrial(here) {
			f.why = "it runs on Skep as a trial"
		} else if runs && m.stillRuns(s) {
			f.why = "it runs on both Skep and Docker, and stays as it is on both"
		}
	case job && !m.o.Jobs:
		f.state, f.why = Left, "a job runs when it is created: --jobs takes jobs over, which then run again"
	case len(problems) > 0:
		f.state, f.why = Waits, joinNotes(problems)
	case m.o.Start && m.o.StopSource && runs && far != "":
		f.state, f.why = Waits, "it has volumes on node "+far+": run this with --stop-source alone, then `skep import` there, "+
			"then this with --start alone"
	case m.o.Start && runs && !m.o.StopSource && !m.o.Live:
		f.state, f.why = Waits, "it runs on Docker: --stop-source stops it there, --live lets it run on both"
	case m.o.Start:
		f.state, f.stop, f.why = Start, runs && m.o.StopSource, joinNotes(notes)
	case job:
		f.state, f.why = Waits, "a job runs when it is created: --start does that"
	default:
		f.stop = runs && m.o.StopSource
		if here != nil {
			f.state = There
		}
		if far != "" && m.o.StopSource {
			notes = append(notes, "run `skep import` on "+far+" first, for its volumes")
		}
		f.why = joinNotes(append([]string{withoutTasks}, notes...))
	}
	f.endTrial = replacesTrial && f.stop
	return f
}

// withoutTasks begins the reason of a service that is imported, and not started.
const withoutTasks = "without tasks until --start"

func isJob(spec *swarm.ServiceSpec) bool {
	return spec.Mode.ReplicatedJob != nil || spec.Mode.GlobalJob != nil
}

// wantsTasks reports whether a service that is not a job has tasks, unless it is suspended.
func wantsTasks(spec *swarm.ServiceSpec) bool {
	if resting(spec) {
		return spec.Labels[RestLabel] != "0"
	}
	r := spec.Mode.Replicated
	return spec.Mode.Global != nil || r != nil && (r.Replicas == nil || *r.Replicas > 0)
}

// mountsVolume reports whether tasks of a service may mount a volume.
func mountsVolume(s *swarm.Service, name string) bool {
	return slices.ContainsFunc(VolumesOf(s), func(source string) bool { return namesVolume(s, source, name) })
}

var (
	anyTemplate         = regexp.MustCompile(`\{\{.*?\}\}`)
	serviceNameTemplate = regexp.MustCompile(`\{\{\s*\.Service\.Name\s*\}\}`)
)

// namesVolume reports whether the source of a mount, which may have templates, can stand for a volume.
func namesVolume(s *swarm.Service, source, name string) bool {
	source = serviceNameTemplate.ReplaceAllLiteralString(source, s.Spec.Name)
	parts := anyTemplate.Split(source, -1)
	if len(parts) == 1 {
		return source == name
	}
	for i := range parts {
		parts[i] = regexp.QuoteMeta(parts[i])
	}
	matches, _ := regexp.MatchString("^"+strings.Join(parts, ".+")+"$", name) // false for invalid UTF-8
	return matches
}

// localVolumes returns the volumes of a service that exist on one host only. Those backed by a mount or a driver are
// available wherever the service runs.
func localVolumes(s *swarm.Service) []string {
	return slices.DeleteFunc(VolumesOf(s), func(name string) bool {
		return slices.ContainsFunc(s.Spec.TaskTemplate.ContainerSpec.Mounts, func(o mount.Mount) bool {
			if o.Source != name || o.VolumeOptions == nil || o.VolumeOptions.DriverConfig == nil {
				return false
			}
			driver := o.VolumeOptions.DriverConfig
			return mounted(driver.Options) || driver.Name != "" && driver.Name != localDriver
		})
	})
}

// VolumesOf returns the names of the volumes that a service's tasks share.
func VolumesOf(s *swarm.Service) (out []string) {
	if s.Spec.TaskTemplate.ContainerSpec == nil {
		return nil
	}
	for _, o := range s.Spec.TaskTemplate.ContainerSpec.Mounts {
		if o.Type == mount.TypeVolume && o.Source != "" {
			out = append(out, o.Source)
		}
	}
	return out
}

// stop plans to stop the tasks of the source's services.
func (m *Move) stop(decisions []*decision) {
	stopping := map[string]string{}
	for _, f := range decisions {
		if !f.stop {
			continue
		}
		stopping[f.s.ID] = f.s.Spec.Name
		m.add(Step{Kind: "service", Name: f.s.Spec.Name, State: Stop, Why: "on Docker", do: func(ctx context.Context) error {
			stop, err := m.stoppedNow(ctx, f.s)
			if err != nil {
				return err
			}
			err = change(ctx, m.from.API, f.s.ID, func(spec *swarm.ServiceSpec) error {
				rest(spec)
				spec.Labels[labels.ImportStopped] = stop.String()
				return nil
			})
			if err == nil {
				m.o.Say("stopping service %s on Docker", f.s.Spec.Name)
			}
			return err
		}})
	}
	if len(stopping) > 0 {
		last := &m.Steps[len(m.Steps)-1]
		first := last.do
		last.do = func(ctx context.Context) error {
			if err := first(ctx); err != nil {
				return err
			}
			return awaitEnd(ctx, m.from.API, stopping)
		}
	}
}

// create plans the services that the target gets without tasks. That precedes the stop, so that a refusal does too.
func (m *Move) create(decisions []*decision) {
	for _, f := range decisions {
		do := func(ctx context.Context) error { return m.makeService(ctx, f.s, false) }
		if f.state == Copy {
			m.add(Step{Kind: "service", Name: f.s.Spec.Name, State: Copy, Why: f.why, do: do})
		} else if f.state == Start && f.stop && m.to.service(f.s.Spec.Name) == nil {
			m.add(Step{Kind: "service", Name: f.s.Spec.Name, State: Copy, Why: "without tasks", do: do})
		}
	}
}

// start plans the other services.
func (m *Move) start(decisions []*decision) {
	for _, f := range decisions {
		s := Step{Kind: "service", Name: f.s.Spec.Name, State: f.state, Why: f.why, Notable: f.why != "" && f.why != withoutTasks}
		if f.state == Start {
			s.do = func(ctx context.Context) error { return m.makeService(ctx, f.s, true) }
		}
		if here := m.to.service(s.Name); f.state == There && m.o.Start && resting(&f.s.Spec) && here != nil && !resting(&here.Spec) {
			s.State, s.Why, m.Reversible = Start, "it was started before, and is only awaited", true
			s.do = func(context.Context) error {
				m.started = append(m.started, here.ID)
				return nil
			}
		}
		if f.state != Copy {
			m.add(s)
		}
		m.Suspended = m.Suspended || strings.HasPrefix(f.why, withoutTasks)
		m.Reversible = m.Reversible || f.stop || f.state == Start && resting(&f.s.Spec)
	}
}

// makeService creates a service on the target, or starts a suspended one with the source's current spec.
func (m *Move) makeService(ctx context.Context, s *swarm.Service, start bool) error {
	to, err := Read(ctx, m.to.API, m.to.Docker...) // copied objects now have ids
	if err != nil {
		return err
	}
	m.to = to
	spec, problems, _ := m.translate(s)
	if len(problems) > 0 {
		return errors.New(strings.Join(problems, "; "))
	}
	done := "started service %s"
	if !start {
		restHere(&spec)
		done = "created service %s, without tasks"
	} else if err := m.acceptCopies(ctx, s); err != nil {
		return err
	}
	if start && m.o.Live {
		setLabel(&spec, labels.ImportTrial, "true")
		done += ", as a trial"
	}
	auth := ""
	if m.o.Auth != nil {
		auth, err = m.o.Auth(spec.TaskTemplate.ContainerSpec.Image)
		if err != nil {
			return err
		}
	}
	var id string
	if here := to.service(s.Spec.Name); here != nil {
		id = here.ID
		_, err = to.API.ServiceUpdate(ctx, id, client.ServiceUpdateOptions{Version: here.Version, Spec: spec, EncodedRegistryAuth: auth})
	} else {
		var made client.ServiceCreateResult
		made, err = to.API.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec, EncodedRegistryAuth: auth})
		id = made.ID
	}
	if err != nil {
		return err
	}
	m.o.Say(done, s.Spec.Name)
	if !start {
		return nil
	}
	m.started = append(m.started, id)
	return m.awaitTask(ctx, id)
}

// awaitTask waits briefly for a service's first task. The desired count of a global service is derived from its
// tasks, so one without tasks would appear complete.
func (m *Move) awaitTask(ctx context.Context, service string) error {
	for range 30 {
		tasks, err := m.to.API.TaskList(ctx,
			client.TaskListOptions{Filters: client.Filters{}.Add("service", service).Add("desired-state", "running")})
		if err != nil {
			return fmt.Errorf("list tasks: %w", err)
		}
		if len(tasks.Items) > 0 {
			return nil
		}
		if err := backoff.Sleep(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}
