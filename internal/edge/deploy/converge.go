package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/health"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

const (
	// failuresAllowed is the number of task failures at which waiting for a service is abandoned. A single failure may
	// be transient.
	failuresAllowed = 3
	pollInterval    = 200 * time.Millisecond
	// slowPoll is the duration from which a poll is assumed to have waited for the managers to regain their quorum.
	slowPoll = 5 * time.Second
)

// scheduled is the desired state of a job with a schedule. A deployment does not wait for its runs.
const scheduled = "scheduled"

// Progress receives the progress of a wait after each poll, as one line per service.
type Progress func(lines []string)

// Wait waits until services have converged: they have reached their desired state, as core/health defines it, and held
// it for their monitor time. It fails with the reason as soon as a service cannot converge.
func Wait(ctx context.Context, d *client.Client, ids []string, show Progress) error {
	watches := make([]*watch, len(ids))
	for i, id := range ids {
		watches[i] = newWatch(id)
	}
	return follow(ctx, d, watches, show)
}

// follow is like Wait, with custom watches.
func follow(ctx context.Context, d *client.Client, watches []*watch, show Progress) error {
	for {
		lines := make([]string, len(watches))
		all := true
		var errs []error
		for i, w := range watches {
			began := time.Now()
			err := w.poll(ctx, d)
			if err != nil && w.progress.name == "" {
				return err
			}
			if ctx.Err() == nil && time.Since(began) >= slowPoll {
				for _, each := range watches {
					each.startOver()
				}
			}
			lines[i] = w.progress.String()
			all = all && w.done
			if err != nil {
				lines[i] += ": " + oneLine(err.Error())
				errs = append(errs, err)
			}
		}
		show(lines)
		switch {
		case len(errs) > 0:
			return errors.Join(errs...)
		case all:
			return nil
		}
		select {
		case <-ctx.Done():
			return timeoutError(ctx, watches)
		case <-time.After(pollInterval):
		}
	}
}

// timeoutError reports what has not converged at the timeout.
func timeoutError(ctx context.Context, watches []*watch) error {
	if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("wait for services: %w", context.Cause(ctx))
	}
	var missing []string
	for _, w := range watches {
		if !w.done {
			missing = append(missing, w.progress.String())
		}
	}
	return fmt.Errorf("timed out before all services ran: %s\n`skep explain SERVICE` says why", strings.Join(missing, "; "))
}

func oneLine(s string) string {
	first, _, _ := strings.Cut(s, "\n")
	return first
}

// watch follows one service.
type watch struct {
	id               string
	stableFor        time.Duration // how long the desired state must hold; negative means the service's monitor time
	mustComplete     bool          // whether it must complete rather than keep running
	placementTimeout time.Duration // timeout while no node can run it; 0 means none
	// unchanged is set if the command left the service alone, so that an earlier rollback is not its failure.
	unchanged bool
	// deployed holds the spec that the command gave the service, if replacing it is to end the wait.
	deployed           *swarm.ServiceSpec
	progress           progress
	known              map[string]bool // tasks that had failed before we looked, or were counted
	failures           int
	polled             bool
	since              time.Time // when it reached the desired state; zero if it has not
	unschedulableSince time.Time // when a task became unschedulable; zero if none is
	promotion          time.Time // when its canaries are expected to be promoted; zero unless they are ready
	deadline           time.Time // of the wait; zero for none
	done               bool
}

func newWatch(id string) *watch { return &watch{id: id, stableFor: -1, known: map[string]bool{}} }

// startOver discards the time for which the service has held its desired state, or has not been observed.
func (w *watch) startOver() { w.since, w.done = time.Time{}, false }

// progress is a service's progress toward its desired state.
type progress struct {
	name          string
	running, want int
	old           int    // tasks of an earlier spec that still run
	verb          string // the desired task state: running, complete
	state         string // current activity or problem
}

// String formats the progress as one line.
func (p progress) String() string {
	if p.verb == scheduled {
		return p.name + ": " + scheduled
	}
	s := fmt.Sprintf("%s: %d/%d %s", p.name, p.running, p.want, p.verb)
	if p.old > 0 {
		s = fmt.Sprintf("%s: %d/%d updated, %s running", p.name, p.running, p.want, planfmt.Plural(p.old, "old task"))
	}
	if p.state != "" {
		s += " (" + p.state + ")"
	}
	return s
}

// poll reads the service and its tasks once. An error means that the service cannot converge.
func (w *watch) poll(ctx context.Context, d *client.Client) error {
	w.deadline, _ = ctx.Deadline()
	s, err := d.ServiceInspect(ctx, w.id, client.ServiceInspectOptions{InsertDefaults: true})
	if err != nil {
		return w.tolerate(ctx, fmt.Errorf("follow service: %w", err))
	}
	if spec := s.Service.Spec; spec.Labels[model.ScheduleLabel] != "" && s.Service.JobStatus != nil {
		w.progress, w.done = progress{name: spec.Name, verb: scheduled}, true
		return nil
	}
	// All tasks are listed first, so that one created between the two calls does not count as old.
	all, err := d.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", w.id)})
	if err != nil {
		return w.tolerate(ctx, fmt.Errorf("follow tasks of %s: %w", s.Service.Spec.Name, err))
	}
	current, err := d.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", w.id).Add("_up-to-date", "true")})
	if err != nil {
		return w.tolerate(ctx, fmt.Errorf("follow tasks of %s: %w", s.Service.Spec.Name, err))
	}
	nodes, err := d.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return w.tolerate(ctx, fmt.Errorf("follow nodes: %w", err))
	}
	upToDate := make(map[string]bool, len(current.Items))
	for _, t := range current.Items {
		upToDate[t.ID] = true
	}
	former := slices.DeleteFunc(all.Items, func(t swarm.Task) bool { return upToDate[t.ID] })
	return w.observe(s.Service, current.Items, former, nodes.Items, time.Now())
}

// withCause adds the error of the task that failed to the message of an update, unless it is there already.
func withCause(message, failure string) string {
	if strings.Contains(message, oneLine(failure)) {
		return message
	}
	return message + "; last failure: " + failure
}

// Transient reports whether an error may pass by itself, as during a leader change.
func Transient(err error) bool {
	if response := (*skepclient.Error)(nil); errors.As(err, &response) {
		return response.StatusCode == http.StatusServiceUnavailable || response.StatusCode == http.StatusInternalServerError
	}
	return errdefs.IsUnavailable(err) || errdefs.IsInternal(err) || client.IsErrConnectionFailed(err)
}

// tolerate tolerates transient errors, such as a leader change.
func (w *watch) tolerate(ctx context.Context, err error) error {
	if w.progress.name != "" && ctx.Err() == nil && Transient(err) {
		w.progress.state = oneLine(err.Error())
		w.startOver()
		return nil
	}
	if ctx.Err() != nil && w.progress.name != "" {
		return nil // the caller reports what has not converged
	}
	return err
}

// observe derives the service's progress from one observation, using the health model. Current holds its up-to-date
// tasks, and former the others.
func (w *watch) observe(s swarm.Service, current, former []swarm.Task, nodes []swarm.Node, now time.Time) error {
	state, service, err := convert.RolloutState(s, current, former, nodes)
	if err != nil {
		return fmt.Errorf("follow service %s: %w", s.Spec.Name, err)
	}
	r := health.RolloutOf(state, service, now)
	w.progress = progress{name: s.Spec.Name, running: r.Running + r.Completed, want: r.Wanted, old: r.Old, verb: "running", state: r.Waiting}
	if w.mustComplete || s.Spec.Mode.ReplicatedJob != nil || s.Spec.Mode.GlobalJob != nil {
		w.progress.verb, w.progress.running = "complete", r.Succeeded
	} else if r.Completed > 0 && r.Completed == r.Wanted {
		w.progress.verb = "complete"
	}
	if err := w.failure(s, r, now); err != nil {
		return err
	}
	if w.superseded(s) {
		return fmt.Errorf("service %s: another update or rollback has replaced this deployment\n`skep history %[1]s` shows it", s.Spec.Name)
	}
	if err := w.stuck(s.Spec.Name, r, now); err != nil {
		return err
	}
	if model.InCanary(service) {
		w.observeCanary(s, service, now)
		return nil
	}
	if r.Updating || w.progress.running != w.progress.want {
		w.startOver()
		return nil
	}
	if node := unresponsiveNode(current, nodes); node != "" {
		w.startOver()
		w.progress.state = "waiting for node " + node + " to reconnect"
		return nil
	}
	if w.since.IsZero() {
		w.since = now
	}
	keep := w.stableFor
	if keep < 0 {
		keep = model.DefaultUpdateMonitor
		if u := s.Spec.UpdateConfig; u != nil && u.Monitor > 0 {
			keep = u.Monitor
		}
	}
	if w.progress.verb == "complete" || w.progress.want == 0 {
		keep = 0 // completion is final
	}
	w.done = now.Sub(w.since) >= keep && r.Stopping == 0
	switch {
	case w.done:
		w.progress.state = "converged"
	case r.Stopping > 0:
		w.progress.state = "stopping " + planfmt.Plural(r.Stopping, "task")
	default:
		w.progress.state = "staying up"
	}
	return nil
}

// unresponsiveNode returns the name of a node that last reported one of the tasks as running, and is now neither ready
// nor declared down. It returns "" if there is none.
func unresponsiveNode(tasks []swarm.Task, nodes []swarm.Node) string {
	for _, n := range nodes {
		if n.Status.State != swarm.NodeStateUnknown && n.Status.State != swarm.NodeStateDisconnected {
			continue
		}
		if slices.ContainsFunc(tasks, func(t swarm.Task) bool { return t.NodeID == n.ID && t.Status.State == swarm.TaskStateRunning }) {
			return cmp.Or(n.Description.Hostname, n.ID)
		}
	}
	return ""
}

// observeCanary ends the wait once a service's canaries are ready, unless their promotion comes in time to see the
// outcome.
func (w *watch) observeCanary(s swarm.Service, service *api.Service, now time.Time) {
	_, w.progress.state, _ = strings.Cut(s.UpdateStatus.Message, "; ")
	if !model.Promotable(service) {
		w.promotion, w.done = time.Time{}, false
		return
	}
	canary, _ := model.CanaryOf(&api.Annotations{Labels: s.Spec.Labels})
	if w.promotion.IsZero() {
		w.promotion = now.Add(canary.Promote)
	}
	if w.done = canary.Promote == 0 || !w.deadline.IsZero() && w.promotion.Add(time.Minute).After(w.deadline); w.done {
		w.progress.state += fmt.Sprintf("; run `skep promote %s` or `skep rollback %[1]s`", s.Spec.Name)
	}
}

// failure reports why the service cannot reach its desired state.
func (w *watch) failure(s swarm.Service, r health.Rollout, now time.Time) error {
	name := s.Spec.Name
	if u := s.UpdateStatus; u != nil {
		switch u.State {
		case swarm.UpdateStatePaused:
			return fmt.Errorf("service %s: the update is paused: %s", name,
				withCause(strings.TrimPrefix(u.Message, "update paused due to "), r.UpdateFailure))
		case swarm.UpdateStateRollbackPaused:
			return fmt.Errorf("service %s: the rollback is paused: %s", name, withCause(u.Message, r.UpdateFailure))
		case swarm.UpdateStateRollbackCompleted:
			if !w.unchanged && (u.CompletedAt == nil || now.Sub(*u.CompletedAt) < time.Minute) {
				return fmt.Errorf("service %s was rolled back: %s", name, withCause(u.Message, r.UpdateFailure))
			}
		case swarm.UpdateStateUpdating, swarm.UpdateStateCompleted, swarm.UpdateStateRollbackStarted:
		}
	}
	var last *api.Task
	for _, t := range r.Failures {
		if w.known[t.GetId()] {
			continue
		}
		w.known[t.GetId()] = true
		// Failures from before the first observation belong to an earlier deployment of the same spec.
		if !w.polled && (w.unchanged || now.Sub(t.GetMeta().GetCreatedAt().AsTime()) > 30*time.Second) {
			continue
		}
		w.failures++
		last = t
	}
	w.polled = true
	switch {
	case last == nil:
		return nil
	case w.failures >= failuresAllowed || restartsNever(s):
		return fmt.Errorf("service %s: %s\nsee `skep logs %s` and `skep explain %s`", name, failureText(last), name, name)
	default:
		w.progress.state = last.GetStatus().GetErr()
		return nil
	}
}

func failureText(t *api.Task) string {
	return fmt.Sprintf("task %s: %s", model.StateName(t.GetStatus().GetState()), cmp.Or(t.GetStatus().GetErr(), t.GetStatus().GetMessage()))
}

func restartsNever(s swarm.Service) bool {
	r := s.Spec.TaskTemplate.RestartPolicy
	return r != nil && r.Condition == swarm.RestartPolicyConditionNone
}

// stuck reports why a service cannot converge despite having no recent task failures: no node can run it, or its
// restart policy has given up.
func (w *watch) stuck(name string, r health.Rollout, now time.Time) error {
	switch {
	case model.UsedFormerMount(r.GaveUp):
		return fmt.Errorf("service %s: %s", name, failureText(r.GaveUp))
	case r.GaveUp != nil:
		return fmt.Errorf("service %s: %s\nits restart policy allows no other attempt: `docker service update --force %s` makes one",
			name, failureText(r.GaveUp), name)
	case r.Unschedulable == "" || w.placementTimeout == 0:
		w.unschedulableSince = time.Time{}
	case w.unschedulableSince.IsZero():
		w.unschedulableSince = now
	case now.Sub(w.unschedulableSince) >= w.placementTimeout:
		return fmt.Errorf("service %s: %s\n`skep explain %s` says more", name, r.Unschedulable, name)
	}
	return nil
}
