package deploy

import (
	"cmp"
	"fmt"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/rollout"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// failuresAllowed is the number of task failures at which a wait ends, if no failure action ends it. A single failure may
// be transient.
const failuresAllowed = 3

// maxCanaryWatch bounds the monitor period for which a wait watches ready canaries. They are watched until their
// promotion anyway.
const maxCanaryWatch = 10 * time.Second

// choiceDelay is how long a task must have waited for a user's choice before the wait ends. Meanwhile the leader measures
// the copies to choose from, and reacts to the other changes of the deployment.
const choiceDelay = 2 * time.Second

// goal is what a watch waits for.
type goal int

const (
	// verdict is the success of the rollout.
	verdict goal = iota
	// replicas is the wanted number of tasks, of any revision.
	replicas
	// started and completed are the states of a dependency. They do not include the monitor period of a new service.
	started
	completed
)

// watch follows one rollout of a service.
type watch struct {
	request *skepv1.GetRolloutRequest
	goal    goal
	// changed is set if the command gave the service a new spec, so that failures since then are its own.
	changed bool
	// begun is set if the command is known to have begun the rollout.
	begun bool
	// ownsRollback is set if the rollout's ID is unknown, because an earlier leader began it. An automatic rollback that
	// the wait then finds is that of its rollout.
	ownsRollback bool

	progress progress
	result   *skepv1.Rollout // as last seen
	known    map[string]bool // ended tasks that were counted, or predate the wait
	failures int
	// starts follows the tasks that end before they serve.
	starts failedStarts
	// stall is nil unless services that do not exist yet wait for this one.
	stall *stall
	// warnings are those of the last observation.
	warnings []string
	// lacksResources is set if a task was last seen waiting for the resources of a node.
	lacksResources bool
	// unfinished is set once the rollout was seen without a verdict.
	unfinished bool
	// sawOutage is set once the managers did not respond. They may not know yet what became of the tasks meanwhile.
	sawOutage bool
	// legacy is set if the leader stores no rollouts, and sawUpdate once such a leader has reported an update.
	legacy, sawUpdate  bool
	since              time.Time // when it reached the wanted number of tasks; zero if it has not
	unschedulableSince time.Time // when a task became unschedulable; zero if none is
	choiceSince        time.Time // when a task began to wait for a user's choice; zero if none does
	canariesSince      time.Time // when its canaries became ready; zero unless they are
	deadline           time.Time // of the wait; zero for none
	done, failed       bool
}

func newWatch(serviceID string, g goal) *watch {
	return &watch{request: &skepv1.GetRolloutRequest{ServiceId: serviceID}, goal: g}
}

// startOver discards the time for which the service has had its tasks, or has not been observed.
func (w *watch) startOver() { w.since, w.canariesSince, w.done = time.Time{}, time.Time{}, false }

// loseContact notes an outage of the managers.
func (w *watch) loseContact() {
	w.sawOutage = true
	w.startOver()
}

// observe evaluates one observation. An error means that the service cannot reach the goal.
func (w *watch) observe(p *skepv1.RolloutProgress, now time.Time) error {
	r := p.GetRollout()
	w.result, w.progress, w.lacksResources = r, progressOf(p, w.goal), p.GetInsufficientResources()
	w.warnings = p.GetWarnings()
	if r.GetId() != 0 && w.goal != replicas {
		w.request.Id = r.GetId()
	}
	if p.GetScheduled() {
		w.progress, w.done = progress{name: p.GetServiceName(), verb: scheduled}, true
		return nil
	}
	if w.goal != replicas {
		if final, err := w.observeRollout(p, now); final || err != nil {
			return err
		}
	}
	if err := w.checkTasks(p, now); err != nil {
		return err
	}
	switch {
	case w.progress.running != w.progress.want, w.goal != replicas && rollout.Replacing(r):
		w.startOver()
	case p.GetUnresponsiveNode() != "":
		w.startOver()
		w.progress.state = "waiting for node " + p.GetUnresponsiveNode() + " to reconnect"
	default:
		if w.since.IsZero() {
			w.since = now
		}
		w.finish(p, w.stayedUp(p, now))
	}
	return nil
}

// stayedUp reports whether a service that has all its tasks has had them for long enough.
func (w *watch) stayedUp(p *skepv1.RolloutProgress, now time.Time) bool {
	switch {
	case w.goal == started, w.goal == completed, w.progress.want == 0:
		return true
	case w.goal == verdict && !w.legacy && !rollout.Finished(p.GetRollout()):
		return false
	case w.goal == verdict && p.GetStayedUp() && !w.changed && !w.sawOutage:
		return true
	default: // no rollout monitors its tasks, as after scaling
		return w.progress.verb == "complete" || now.Sub(w.since) >= p.GetMonitor().AsDuration()
	}
}

// finish ends the wait if the service has reached its goal, once its surplus tasks have stopped.
func (w *watch) finish(p *skepv1.RolloutProgress, reached bool) {
	switch w.done = reached && p.GetStopping() == 0; {
	case w.done && w.progress.running == w.progress.want:
		w.progress.state = "converged"
	case w.done:
		w.progress.state = "the update succeeded"
	case p.GetStopping() > 0:
		w.progress.state = "stopping " + planfmt.Plural(int(p.GetStopping()), "task")
	default:
		w.progress.state = "staying up"
	}
}

// observeRollout evaluates the rollout itself. final is false if the outcome depends on the service's tasks.
func (w *watch) observeRollout(p *skepv1.RolloutProgress, now time.Time) (final bool, err error) {
	r, next, name := p.GetRollout(), p.GetNext(), p.GetServiceName()
	w.unfinished = w.unfinished || !rollout.Finished(r)
	switch phase := r.GetPhase(); {
	case w.ownsRollback && r.GetKind() == rollout.AutomaticRollback && !r.GetDismissed():
		return true, w.observeRollback(p, r)
	case phase > rollout.Succeeded && next.GetKind() == rollout.AutomaticRollback:
		return true, w.observeRollback(p, next)
	case phase > rollout.Succeeded:
		return true, fmt.Errorf("service %s: %w\n`skep history %[1]s` shows it", name, errReplaced)
	case r.GetPaused():
		return true, pausedError(name, r)
	case rollout.HasCanaries(r) && p.GetWanted() > 0:
		w.observeCanary(p, now)
		return true, w.checkChoice(p, now)
	case r.GetWaiting().GetCode() == skepv1.RolloutWait_CODE_NO_TASKS && p.GetWanted() == 0:
		w.finish(p, true)
		return true, nil
	case phase == rollout.Succeeded && w.goal == verdict && !w.legacy && (w.unfinished || next != nil || w.began(r)):
		w.finish(p, true)
		return true, nil
	case r.GetWaiting() != nil && w.progress.state == "":
		w.progress.state = r.GetWaiting().GetText()
	}
	return false, nil
}

// began reports whether the command's write began a rollout.
func (w *watch) began(r *skepv1.Rollout) bool {
	version := w.request.GetServiceVersion()
	return w.begun || w.changed && version != 0 && r.GetServiceVersion() == version
}

// observeRollback waits for the end of an automatic rollback, and then reports its cause and its warnings.
func (w *watch) observeRollback(p *skepv1.RolloutProgress, r *skepv1.Rollout) error {
	name := p.GetServiceName()
	var err error
	switch w.done = false; {
	case r.GetPaused() && !rollout.Finished(r):
		err = pausedError(name, r)
	case rollout.Replacing(r):
		w.progress.state = "rolling back"
		return nil
	default:
		err = fmt.Errorf("service %s was rolled back: %s", name, withCause(rollout.Message(r), r.GetTrigger()))
	}
	for _, text := range p.GetRollbackWarnings() {
		err = fmt.Errorf("%w\nwarning: %s", err, text)
	}
	return err
}

func pausedError(name string, r *skepv1.Rollout) error {
	text := rollout.Message(r)
	switch c := r.GetCause(); {
	case !rollout.PausedByFailure(r) || rollout.IsRollback(r):
	case c.GetCode() == skepv1.RolloutCause_CODE_TASK_FAILED:
		text = "failure or early termination of task " + c.GetTaskId()
	case c.GetCode() == skepv1.RolloutCause_CODE_ROUTE_FAILED:
		text = c.GetDetail()
	}
	err := fmt.Errorf("service %s: the %s is paused: %s", name, rollout.Noun(r), withCause(text, r.GetCause()))
	if !rollout.PausedByFailure(r) && !rollout.IsRollback(r) {
		return userPauseError{err}
	}
	return err
}

// withCause adds the error of the task that failed to the message of a rollout, if its cause does not quote it.
func withCause(message string, c *skepv1.RolloutCause) string {
	if c.GetError() == "" || c.GetCode() == skepv1.RolloutCause_CODE_CANNOT_START || c.GetCode() == skepv1.RolloutCause_CODE_CANARY_FAILED {
		return message
	}
	return message + "; last failure: " + c.GetError()
}

// observeCanary ends the wait once a service's canaries have been ready for the monitor period, unless their promotion
// comes in time to see the outcome.
func (w *watch) observeCanary(p *skepv1.RolloutProgress, now time.Time) {
	w.progress.state = rollout.Details(p.GetRollout())
	if !rollout.Promotable(p.GetRollout()) {
		w.startOver()
		return
	}
	after := p.GetPromoteAfter().AsDuration()
	if w.canariesSince.IsZero() {
		w.canariesSince = now
	}
	late := after == 0 || !w.deadline.IsZero() && w.canariesSince.Add(after+time.Minute).After(w.deadline)
	if w.done = late && now.Sub(w.canariesSince) >= min(p.GetMonitor().AsDuration(), maxCanaryWatch); w.done {
		w.progress.state += fmt.Sprintf("; run `skep promote %s` or `skep rollback %[1]s`", p.GetServiceName())
	}
}

// checkTasks reports why a service cannot get its tasks: they keep failing, are not replaced, or find no node.
func (w *watch) checkTasks(p *skepv1.RolloutProgress, now time.Time) error {
	name, r := p.GetServiceName(), p.GetRollout()
	failed, restarted := w.newExits(p)
	var last *skepv1.TaskFailure
	if w.failures += len(failed); len(failed) > 0 {
		last = failed[len(failed)-1]
	}
	w.starts.observe(last, restarted, w.done, now)
	judged := rollout.Active(r) && !p.GetIgnoresFailures() && !w.legacy && w.goal != replicas // by its failure action
	switch gaveUp := p.GetGaveUp(); {
	case gaveUp.GetPermanent() && !judged:
		return fmt.Errorf("service %s: %s", name, gaveUp.GetText())
	case last != nil && !judged && (w.failures >= failuresAllowed || gaveUp != nil):
		return fmt.Errorf("service %s: %s\nsee `skep logs %[1]s` and `skep explain %[1]s`", name, last.GetText())
	case gaveUp != nil && !judged:
		return fmt.Errorf("service %s: %s\nits restart policy allows no other attempt: `skep restart %[1]s` makes one",
			name, gaveUp.GetText())
	case w.goal != completed && !judged && w.starts.keepFailing(p.GetWanted(), w.deadline):
		return fmt.Errorf("service %s: %s\nsee `skep logs %[1]s` and `skep explain %[1]s`", name, w.starts.diagnosis)
	case last != nil:
		w.progress.state = last.GetText()
	case w.starts.diagnosis != "" && p.GetUnschedulable() == "":
		w.progress.state = w.starts.diagnosis
	}
	if err := cmp.Or(w.checkChoice(p, now), w.checkStall(p, now)); err != nil {
		return err
	}
	switch {
	case p.GetUnschedulable() == "" || w.goal != started && w.goal != completed:
		w.unschedulableSince = time.Time{}
	case w.unschedulableSince.IsZero():
		w.unschedulableSince = now
	case now.Sub(w.unschedulableSince) >= unschedulableTimeout:
		return fmt.Errorf("service %s: %s\n`skep explain %[1]s` says more", name, p.GetUnschedulable())
	}
	return nil
}

// checkChoice ends a wait that only a user can end.
func (w *watch) checkChoice(p *skepv1.RolloutProgress, now time.Time) error {
	switch {
	case p.GetNeedsChoice() == "":
		w.choiceSince = time.Time{}
	case w.choiceSince.IsZero():
		w.choiceSince = now
	case now.Sub(w.choiceSince) >= choiceDelay:
		return fmt.Errorf("service %s: %s\nthe task starts once you have chosen: `skep explain %[1]s` lists the choices",
			p.GetServiceName(), p.GetNeedsChoice())
	}
	return nil
}

// newExits returns the tasks that have failed since the last observation, and those that were restarted after a success.
func (w *watch) newExits(p *skepv1.RolloutProgress) (failed, restarted []*skepv1.TaskFailure) {
	earlier := w.known == nil && !w.began(p.GetRollout()) // such exits belong to another deployment
	if w.known == nil {
		w.known = map[string]bool{}
	}
	unseen := func(all []*skepv1.TaskFailure) (list []*skepv1.TaskFailure) {
		for _, f := range all {
			if !w.known[f.GetTaskId()] && !earlier {
				list = append(list, f)
			}
			w.known[f.GetTaskId()] = true
		}
		return list
	}
	return unseen(p.GetFailures()), unseen(p.GetRestarted())
}
