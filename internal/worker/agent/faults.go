package agent

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

const (
	// faultsEvery is how often the node's report is compared with the last one sent.
	faultsEvery = 2 * time.Second
	// inspectEvery is how often the containers of running tasks are inspected for it.
	inspectEvery = 2 * faultsEvery
)

// Prober is implemented by Networks that probe the data path to other nodes.
type Prober interface {
	// PathFaults returns the paths that keep failing their periodic probes.
	PathFaults() []*skepv1.PathFault
	// ProbePaths probes the paths now and returns those that fail.
	ProbePaths(ctx context.Context) ([]*skepv1.PathFault, error)
}

// LogForwarder is implemented by engines that send logs to servers.
type LogForwarder interface {
	// LogError returns why a container's log server does not accept its log; nil if it does.
	LogError(containerID string) error
}

// DiskWatcher is implemented by engines whose volumes can be on other disks than the data root.
type DiskWatcher interface {
	// FullDisks describes the volumes of a container whose disks are nearly full. It does not block.
	FullDisks(containerID string) []string
}

// faults tracks this node's faults and when each began, across sessions.
type faults struct {
	mu           sync.Mutex
	tasks        []*skepv1.TaskFault
	networkError string
	networkSince time.Time
	routerSince  time.Time
}

// programmed records the outcome of programming the networks.
func (f *faults) programmed(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case err == nil:
		f.networkError, f.networkSince = "", time.Time{}
	case f.networkError == "":
		f.networkError, f.networkSince = lifecycle.Quote(err.Error(), nil), time.Now()
	}
}

// setTasks replaces the task faults. A known fault keeps its time and detail, so that it is reported only once.
func (f *faults) setTasks(found []*skepv1.TaskFault) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, now := range found {
		if known := slices.IndexFunc(f.tasks, func(k *skepv1.TaskFault) bool {
			return k.GetTaskId() == now.GetTaskId() && k.GetKind() == now.GetKind() &&
				slices.Equal(k.GetDockerContainers(), now.GetDockerContainers())
		}); known >= 0 && !isAnotherKill(f.tasks[known], now) {
			found[i] = f.tasks[known]
		} else if now.GetSince() == nil {
			now.Since = stamp(time.Now())
		}
	}
	f.tasks = found
}

// report returns the node's faults. routerErr is the current fault of its router.
func (f *faults) report(routerErr error) *skepv1.NodeReport {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := &skepv1.NodeReport{Tasks: f.tasks, NetworkError: f.networkError}
	if f.networkError != "" {
		r.NetworkErrorSince = stamp(f.networkSince)
	}
	if routerErr == nil {
		f.routerSince = time.Time{}
		return r
	}
	f.routerSince = cmp.Or(f.routerSince, time.Now())
	r.RouterError, r.RouterErrorSince = lifecycle.Quote(routerErr.Error(), nil), stamp(f.routerSince)
	return r
}

// reportFaults sends the leader what only this node can observe, until the session ends. A failure to do so does
// not end the session.
func (a *Agent) reportFaults(ctx context.Context, conn grpc.ClientConnInterface) error {
	client := skepv1.NewInsightClient(conn)
	tick := time.NewTicker(faultsEvery)
	defer tick.Stop()
	var sent *skepv1.NodeReport
	var inspected time.Time
	var checked map[string]bool   // the tasks that did not listen at the last inspection
	open := map[string][]uint32{} // by task, the ports at which it has been found to listen since then
	for {
		if time.Since(inspected) > inspectEvery-faultsEvery/2 {
			inspected = time.Now()
			found := a.worker.taskFaults(ctx)
			if ctx.Err() != nil {
				return ctx.Err() // the list is incomplete
			}
			a.faults.setTasks(found)
			checked = closedPorts(found)
			clear(open)
		}
		var routerErr error
		if a.cfg.Router != nil {
			routerErr = a.cfg.Router.Fault()
		}
		report := a.faults.report(routerErr)
		report.VolumeErrors = a.worker.csi.Failures()
		report.LocalPaths = a.worker.localPaths()
		report.AnonymousVolumes = a.worker.anonymous.list(func(string) bool { return true })
		if a.cfg.ReadableBackups != nil {
			report.ReadableBackups = a.cfg.ReadableBackups()
		}
		if p, ok := a.cfg.Networks.(Prober); ok {
			report.Paths = p.PathFaults()
		}
		var woken, failed <-chan struct{}
		if router, ok := a.cfg.Router.(RouterObserver); ok {
			report.AwaitedServices, woken = router.Awaited()
			report.FailingServices, failed = router.Failing()
		}
		if !proto.Equal(report, sent) {
			stamped := proto.CloneOf(report)
			stamped.SentAt = stamp(time.Now())
			call, cancel := context.WithTimeout(ctx, callTimeout)
			_, err := client.Report(call, stamped)
			cancel()
			switch code := status.Code(err); {
			case err == nil:
				sent = report
			case code == codes.Unimplemented || code == codes.PermissionDenied: // Docker's manager, or an older one
				tick.Stop()
			default:
				sent = nil // it may have arrived
				a.cfg.Log.Debug("faults not reported", slog.Any("error", err))
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		case <-a.worker.rerouted: // a deployment that only changes a route waits for the result
			if a.worker.hasChangedPorts(checked, open) {
				inspected = time.Time{}
			}
		case <-woken:
		case <-failed:
		case <-a.worker.anonymous.added:
		}
	}
}

// closedPorts returns the IDs of the tasks that do not listen at the ports of their routes.
func closedPorts(faults []*skepv1.TaskFault) map[string]bool {
	closed := map[string]bool{}
	for _, f := range faults {
		closed[f.GetTaskId()] = closed[f.GetTaskId()] || f.GetKind() == skepv1.TaskFault_KIND_NOT_LISTENING
	}
	return closed
}

// hasChangedPorts reports whether closedPorts would now return other tasks. It costs less than an inspection. It
// adds the tasks that listen to open, and skips them while their ports stay the same: each task of a release changes the
// routes, and must not cause a look at all others.
func (w *worker) hasChangedPorts(closed map[string]bool, open map[string][]uint32) bool {
	for m, task := range w.running() {
		ports := w.routedPorts(m.id)
		if known, isOpen := open[m.id]; isOpen && slices.Equal(known, ports) {
			continue
		}
		listens := w.notListening(ports, task.GetStatus().GetContainer().GetContainerId()) == ""
		if listens == closed[m.id] {
			return true
		}
		if listens {
			open[m.id] = ports
		}
	}
	return false
}

// taskFaults inspects the containers of the running tasks, and updates their OOM scores.
func (w *worker) taskFaults(ctx context.Context) []*skepv1.TaskFault {
	w.mu.Lock()
	all := slices.SortedFunc(maps.Values(w.tasks), func(a, b *managed) int { return cmp.Compare(a.id, b.id) })
	w.mu.Unlock()
	var found []*skepv1.TaskFault
	var running []*api.Task
	for _, m := range all {
		task, _ := m.current()
		id := task.GetStatus().GetContainer().GetContainerId()
		if task.GetStatus().GetState() != api.TaskState_RUNNING || id == "" {
			continue
		}
		if c, err := w.cfg.Engine.Inspect(ctx, id); err == nil && c.State.Running {
			w.anonymous.add(m.id, c) // if an earlier daemon has started it
			m.followReservation(task, id)
			found, running = append(found, w.containerFaults(ctx, task, c)...), append(running, task)
		}
	}
	found = append(w.dockerWriters.faults(w.cfg.Docker, running), found...)
	return found[:min(len(found), health.MaxFaults)]
}

func (w *worker) containerFaults(ctx context.Context, task *api.Task, c *container.InspectResponse) []*skepv1.TaskFault {
	var found []*skepv1.TaskFault
	add := func(kind skepv1.TaskFault_Kind, detail string) {
		found = append(found, &skepv1.TaskFault{TaskId: task.GetId(), Kind: kind, Detail: detail})
	}
	if probe := lastFailedProbe(c); probe != nil && c.State.Health.FailingStreak > 0 {
		output := ""
		if secrets, known := w.secretValues(task); known {
			output = lifecycle.Quote(probe.Output, secrets)
		}
		add(skepv1.TaskFault_KIND_HEALTH_CHECK, output)
	}
	if kill := w.oomFault(ctx, task, c); kill != nil {
		found = append(found, kill)
	}
	if why := w.notListening(w.routedPorts(task.GetId()), c.ID); why != "" {
		add(skepv1.TaskFault_KIND_NOT_LISTENING, why)
	}
	if disks, ok := w.cfg.Engine.(DiskWatcher); ok {
		if full := disks.FullDisks(c.ID); len(full) > 0 {
			add(skepv1.TaskFault_KIND_VOLUME_FULL, strings.Join(full, ", and "))
		}
	}
	if logs, ok := w.cfg.Engine.(LogForwarder); ok {
		if err := logs.LogError(c.ID); err != nil {
			add(skepv1.TaskFault_KIND_LOG_SERVER, lifecycle.Quote(err.Error(), nil))
		}
	}
	return found
}
