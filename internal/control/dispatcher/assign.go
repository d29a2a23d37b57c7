package dispatcher

import (
	"context"
	"log/slog"
	"strconv"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// maxChanges bounds the changes in one message; further ones go into the next.
const maxChanges = 500

// feed queues the changes for one assignment stream, keeping only the newest for each task. It is
// bounded by the node's tasks.
type feed struct {
	mu      sync.Mutex
	changed map[string]model.Event
	order   []string
	again   bool          // a complete resync is needed
	wake    chan struct{} // signaled when there is something to send
}

func newFeed() *feed {
	return &feed{changed: map[string]model.Event{}, wake: make(chan struct{}, 1)}
}

func (f *feed) signal() {
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

// task queues an event. Events for one task are coalesced into the first Old and the last New. It reports
// whether the node must be sent the change, in which case the caller must call signal.
func (f *feed) task(e model.Event) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch first, ok := f.changed[e.ID()]; {
	case ok:
		e.Old = first.Old
	case reported(e):
		return false
	default:
		f.order = append(f.order, e.ID())
	}
	f.changed[e.ID()] = e
	return true
}

// reported reports whether an event only reflects the node's own status report for a task assigned to it.
func reported(e model.Event) bool {
	old, _ := e.Old.(*api.Task)
	task, _ := e.New.(*api.Task)
	return old != nil && task != nil && old.GetStatus().GetState() >= api.TaskState_ASSIGNED &&
		task.GetStatus().GetState() > api.TaskState_ASSIGNED && task.GetStatus().GetState() <= api.TaskState_RUNNING && sameButStatus(old, task)
}

// restart requests a complete resync.
func (f *feed) restart() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.again = true
	f.signal()
}

// take returns up to maxChanges events, or again if a complete resync is needed.
func (f *feed) take() (events []model.Event, again bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.again {
		f.again, f.changed, f.order = false, map[string]model.Event{}, nil
		return nil, true
	}
	n := min(len(f.order), maxChanges)
	for _, id := range f.order[:n] {
		events = append(events, f.changed[id])
		delete(f.changed, id)
	}
	f.order = f.order[n:]
	if len(f.order) > 0 {
		f.signal()
	}
	return events, false
}

// assigned tracks what one stream has sent: tasks, and secrets and configs with the tasks that use them.
type assigned struct {
	// ask fetches a secret's value for a task from its driver and returns the secret to send to
	// the node, or nil if there is no value.
	ask     func(*api.Secret, *api.Task) *api.Secret
	tasks   map[string]bool
	secrets map[string]map[string]bool // secret id, task ids
	configs map[string]map[string]bool
	// volumes holds the last change sent for each cluster volume of the node. A volume holds its secrets as a task does.
	volumes map[string]*api.AssignmentChange
	nodeID  string
}

// Assignments streams the calling node's assignments: first the complete set, then changes.
func (d *Dispatcher) Assignments(req *api.AssignmentsRequest, stream api.Dispatcher_AssignmentsServer) error {
	ctx := stream.Context()
	nodeID, _, err := d.cfg.Caller(ctx)
	if err != nil {
		return err
	}
	t, n, err := d.check(nodeID, req.GetSessionId())
	if err != nil {
		return err
	}
	f := newFeed()
	d.mu.Lock()
	n.feed = f
	nodes := len(t.nodes)
	d.mu.Unlock()
	t.sends.SetBurst(max(sendBurst, nodes))
	defer func() {
		d.mu.Lock()
		if n.feed == f {
			n.feed = nil
		}
		d.mu.Unlock()
	}()
	f.restart()
	version := 0
	var sent *assigned
	var turn <-chan time.Time // non-nil while changes are rate-limited
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-t.ctx.Done():
			return errStopped()
		case <-n.ended:
			return d.whyEnded(t, n, nodeID)
		case <-turn:
			turn = nil
		case <-f.wake:
			if turn == nil && sent != nil { // the first message is not rate-limited
				turn = t.nextTurn()
			}
			if turn != nil {
				continue
			}
		}
		events, again := f.take()
		msg := &api.AssignmentsMessage{Type: api.AssignmentsMessage_INCREMENTAL, AppliesTo: strconv.Itoa(version)}
		if again {
			sent = &assigned{
				ask: d.asker(ctx), tasks: map[string]bool{}, secrets: map[string]map[string]bool{}, configs: map[string]map[string]bool{},
				volumes: map[string]*api.AssignmentChange{}, nodeID: nodeID,
			}
			msg = &api.AssignmentsMessage{Type: api.AssignmentsMessage_COMPLETE, Changes: sent.complete(d.cfg.State.View(), nodeID)}
		} else {
			msg.Changes = sent.apply(d.cfg.State.View(), events)
			if len(msg.GetChanges()) == 0 {
				continue
			}
		}
		version++
		msg.ResultsIn = strconv.Itoa(version)
		if err := stream.Send(msg); err != nil {
			return err
		}
	}
}

// nextTurn returns a channel that fires when a stream may send, or nil if it may send now.
func (t *term) nextTurn() <-chan time.Time {
	if wait := t.sends.Reserve().Delay(); wait > 0 {
		return time.After(wait)
	}
	return nil
}

// Tasks is the forerunner of Assignments; no agent of the last ten years needs it.
func (d *Dispatcher) Tasks(*api.TasksRequest, api.Dispatcher_TasksServer) error {
	return status.Error(codes.Unimplemented, "use Assignments")
}

// complete returns all assignments of a node.
func (a *assigned) complete(view *store.Snapshot, nodeID string) []*api.AssignmentChange {
	var changes []*api.AssignmentChange
	for v := range clustervol.All(view) {
		changes = append(changes, a.volume(view, v.GetId())...)
	}
	for task := range view.TasksByNode(nodeID) {
		if task.GetStatus().GetState() >= api.TaskState_ASSIGNED {
			changes = append(changes, a.add(view, task)...)
		}
	}
	return changes
}

// apply returns what changes for the node because of events.
func (a *assigned) apply(view *store.Snapshot, events []model.Event) []*api.AssignmentChange {
	var changes []*api.AssignmentChange
	for _, e := range events {
		old, _ := e.Old.(*api.Task)
		task, _ := e.New.(*api.Task)
		switch {
		case e.Table == model.Volumes:
			changes = append(changes, a.volume(view, e.ID())...)
		case task == nil:
			if a.tasks[e.ID()] {
				delete(a.tasks, e.ID())
				changes = append(changes, removeTask(e.ID()))
				changes = append(changes, a.release(e.ID())...)
			}
		case task.GetStatus().GetState() < api.TaskState_ASSIGNED:
		case !a.tasks[task.GetId()]:
			changes = append(changes, a.add(view, task)...)
		default:
			if task.GetStatus().GetState() > api.TaskState_RUNNING {
				changes = append(changes, a.release(task.GetId())...)
			}
			if old == nil || !sameButStatus(old, task) || task.GetStatus().GetState() == api.TaskState_ASSIGNED {
				changes = append(changes, updateTask(containeropt.Hardened(signatures.Given(view, logins.Given(view, task)))))
			}
		}
	}
	return changes
}

// add returns the changes that give a node a task with its secrets and configs.
func (a *assigned) add(view *store.Snapshot, task *api.Task) []*api.AssignmentChange {
	var changes []*api.AssignmentChange
	if task.GetStatus().GetState() <= api.TaskState_RUNNING {
		for _, v := range task.GetVolumes() { // their secrets may have been rotated
			changes = append(changes, a.volume(view, v.GetId())...)
		}
		for _, ref := range task.GetSpec().GetContainer().GetSecrets() {
			if secret := a.secret(view, ref, task); secret != nil && hold(a.secrets, secret.GetId(), task.GetId()) {
				changes = append(changes, &api.AssignmentChange{Assignment: &api.Assignment{Item: &api.Assignment_Secret{Secret: secret}}})
			}
		}
		for _, ref := range task.GetSpec().GetContainer().GetConfigs() {
			if config := view.Config(ref.GetConfigId()); config != nil && hold(a.configs, config.GetId(), task.GetId()) {
				changes = append(changes, &api.AssignmentChange{Assignment: &api.Assignment{Item: &api.Assignment_Config{Config: config}}})
			}
		}
	}
	a.tasks[task.GetId()] = true
	return append(changes, updateTask(containeropt.Hardened(signatures.Given(view, logins.Given(view, task)))))
}

// secret returns the secret that a task gets for a reference, or nil if there is none, in which case
// the node reports it as missing.
func (a *assigned) secret(view *store.Snapshot, ref *api.SecretReference, task *api.Task) *api.Secret {
	secret := view.Secret(ref.GetSecretId())
	if secret.GetSpec().GetDriver() == nil || a.secrets[secret.GetId()] != nil {
		return secret // stored, or a reusable value already sent to the node
	}
	return a.ask(secret, task)
}

// asker returns the function that asks secret drivers for one stream.
func (d *Dispatcher) asker(ctx context.Context) func(*api.Secret, *api.Task) *api.Secret {
	return func(secret *api.Secret, task *api.Task) *api.Secret {
		if d.cfg.Secret == nil {
			return nil
		}
		data, reuse, err := d.cfg.Secret(ctx, secret, task)
		if err != nil {
			d.cfg.Log.Warn("secret driver returned no value, so the task will fail", slog.String("secret_id", secret.GetId()),
				slog.String("task_id", task.GetId()), slog.String("service_id", task.GetServiceId()), slog.Any("error", err))
			return nil
		}
		given := model.Clone(secret)
		given.Spec.Data = data
		if !reuse {
			given.Id, given.Internal = secretspec.TaskSecretID(secret.GetId(), task.GetId()), true
		}
		return given
	}
}

// hold records that a task uses id and reports whether it is the first to do so.
func hold(users map[string]map[string]bool, id, taskID string) bool {
	first := users[id] == nil
	if first {
		users[id] = map[string]bool{}
	}
	users[id][taskID] = true
	return first
}

// release returns removals for the secrets and configs that only this task used.
func (a *assigned) release(taskID string) []*api.AssignmentChange {
	var changes []*api.AssignmentChange
	for id, users := range a.secrets {
		if users[taskID] {
			if delete(users, taskID); len(users) == 0 {
				delete(a.secrets, id)
				changes = append(changes, &api.AssignmentChange{
					Action:     api.AssignmentChange_REMOVE,
					Assignment: &api.Assignment{Item: &api.Assignment_Secret{Secret: &api.Secret{Id: id}}},
				})
			}
		}
	}
	for id, users := range a.configs {
		if users[taskID] {
			if delete(users, taskID); len(users) == 0 {
				delete(a.configs, id)
				changes = append(changes, &api.AssignmentChange{
					Action:     api.AssignmentChange_REMOVE,
					Assignment: &api.Assignment{Item: &api.Assignment_Config{Config: &api.Config{Id: id}}},
				})
			}
		}
	}
	return changes
}

func updateTask(task *api.Task) *api.AssignmentChange {
	return &api.AssignmentChange{Assignment: &api.Assignment{Item: &api.Assignment_Task{Task: task}}}
}

func removeTask(id string) *api.AssignmentChange {
	return &api.AssignmentChange{
		Action:     api.AssignmentChange_REMOVE,
		Assignment: &api.Assignment{Item: &api.Assignment_Task{Task: &api.Task{Id: id}}},
	}
}

// sameButStatus reports whether two versions of a task differ in status and meta at most.
func sameButStatus(a, b *api.Task) bool {
	a, b = model.CopyTask(a), model.CopyTask(b)
	a.Meta, a.Status, b.Meta, b.Status = nil, nil, nil, nil
	if a.Spec == b.Spec { // most tasks share the large fields, which then need no deep comparison
		a.Spec, b.Spec = nil, nil
	}
	if a.ServiceAnnotations == b.ServiceAnnotations {
		a.ServiceAnnotations, b.ServiceAnnotations = nil, nil
	}
	if a.Endpoint == b.Endpoint {
		a.Endpoint, b.Endpoint = nil, nil
	}
	return proto.Equal(a, b)
}
