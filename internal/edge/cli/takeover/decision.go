package takeover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/labels"
)

// A decision is the decision about one service of the source.
type decision struct {
	s     *swarm.Service
	state State
	why   string
	stop  bool // stop its tasks on the source
}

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
			if !f.stop && f.state != Start {
				continue
			}
			for _, name := range volumesOf(f.s) {
				if v := m.from.volume(name); v != nil {
					if state, why := m.volume(v, out); state == Waits {
						f.state, f.why, f.stop, changed = Waits, "volume "+name+" waits: "+why, false, true
					}
				}
			}
		}
	}
	return out
}

func (m *Move) decision(s *swarm.Service) *decision {
	f := &decision{s: s, state: Copy}
	here := m.to.service(s.Spec.Name)
	_, problems, notes := m.translate(s)
	job := s.Spec.Mode.ReplicatedJob != nil || s.Spec.Mode.GlobalJob != nil
	runs := !job && !resting(&s.Spec)
	far := strings.Join(m.stopped(s).hosts, ", ")
	switch {
	case here != nil && !resting(&here.Spec):
		f.state = There
	case job && !m.o.Jobs:
		f.state, f.why = Left, "a job runs when it is created: --jobs takes jobs over, which then run again"
	case len(problems) > 0:
		f.state, f.why = Waits, strings.Join(problems, "; ")
	case m.o.Start && resting(&s.Spec) && !m.o.Live && m.uncopied(s) != "":
		f.state, f.why = Waits, m.uncopied(s)
	case m.o.Start && m.o.StopSource && runs && far != "":
		f.state, f.why = Waits, "it has volumes on node "+far+": run this with --stop-source alone, then `skep import` there, "+
			"then this with --start alone"
	case m.o.Start && runs && !m.o.StopSource && !m.o.Live:
		f.state, f.why = Waits, "it runs on Docker: --stop-source stops it there, --live lets it run on both"
	case m.o.Start:
		f.state, f.stop, f.why = Start, runs && m.o.StopSource, strings.Join(notes, "; ")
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
		f.why = strings.Join(append([]string{"without tasks until --start"}, notes...), "; ")
	}
	return f
}

// localVolumes returns the volumes of a service that exist on one host only. Those backed by a mount or a driver are
// available wherever the service runs.
func localVolumes(s *swarm.Service) []string {
	return slices.DeleteFunc(volumesOf(s), func(name string) bool {
		return slices.ContainsFunc(s.Spec.TaskTemplate.ContainerSpec.Mounts, func(o mount.Mount) bool {
			if o.Source != name || o.VolumeOptions == nil || o.VolumeOptions.DriverConfig == nil {
				return false
			}
			driver := o.VolumeOptions.DriverConfig
			return mounted(driver.Options) || driver.Name != "" && driver.Name != localDriver
		})
	})
}

// volumesOf returns the names of the volumes that a service's tasks share.
func volumesOf(s *swarm.Service) (out []string) {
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

// serviceLabel is the label that Docker sets on task containers.
const serviceLabel = "com.docker.swarm.service.name"

// user is a running container that uses a volume.
type user struct {
	name    string
	service bool
}

// users returns the containers of an engine that currently use a volume.
func (s *Side) users(volume string) (out []user) {
	for _, c := range s.containers {
		active := c.State == container.StateRunning || c.State == container.StatePaused || c.State == container.StateRestarting
		if !active || !slices.ContainsFunc(c.Mounts, func(p container.MountPoint) bool {
			return p.Type == mount.TypeVolume && p.Name == volume
		}) {
			continue
		}
		if service := c.Labels[serviceLabel]; service != "" {
			out = append(out, user{service, true})
		} else {
			out = append(out, user{containerName(c), false})
		}
	}
	return out
}

func containerName(c container.Summary) string {
	if len(c.Names) == 0 {
		return c.ID
	}
	return strings.TrimPrefix(c.Names[0], "/")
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
			err := change(ctx, m.from.API, f.s.ID, func(spec *swarm.ServiceSpec) error {
				rest(spec)
				spec.Labels[labels.ImportStopped] = m.stopped(f.s).String()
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

// start plans the services on the target.
func (m *Move) start(decisions []*decision) {
	for _, f := range decisions {
		s := Step{Kind: "service", Name: f.s.Spec.Name, State: f.state, Why: f.why}
		if f.state == Copy || f.state == Start {
			s.do = func(ctx context.Context) error { return m.makeService(ctx, f.s, f.state == Start) }
		}
		m.add(s)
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
	auth := ""
	if m.o.Auth != nil {
		if auth, err = m.o.Auth(spec.TaskTemplate.ContainerSpec.Image); err != nil {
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
		if err := pause(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}
