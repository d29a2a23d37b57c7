package dispatcher

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/store"
)

// nodeReport is what is to be written about a node.
type nodeReport struct {
	state       api.NodeStatus_State
	message     string
	reason      reason.Reason
	addr        string
	description *api.NodeDescription
	written     chan struct{} // closed when written; may be nil
}

// batch gathers reports, the latest of each task and node.
type batch struct {
	tasks map[string]*api.TaskStatus
	nodes map[string]*nodeReport
	order []string // tasks in the order of their first report
	waits []chan struct{}
}

func newBatch() *batch {
	return &batch{tasks: map[string]*api.TaskStatus{}, nodes: map[string]*nodeReport{}}
}

func (b *batch) empty() bool { return len(b.tasks) == 0 && len(b.nodes) == 0 }

func (b *batch) node(id string, r *nodeReport) {
	if old := b.nodes[id]; old != nil && r.description == nil {
		r.description = old.description
	}
	if r.written != nil {
		b.waits = append(b.waits, r.written)
	}
	b.nodes[id] = r
}

func (b *batch) task(id string, s *api.TaskStatus) {
	old, known := b.tasks[id]
	if !known {
		b.order = append(b.order, id)
	}
	if !known || s.GetState() >= old.GetState() {
		b.tasks[id] = s
	}
}

func (t *term) wakeWriter() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// reportAndWait writes a report about a node and returns when the state has it.
func (d *Dispatcher) reportAndWait(ctx context.Context, t *term, nodeID string, r *nodeReport) error {
	r.written = make(chan struct{})
	d.mu.Lock()
	t.pending.node(nodeID, r)
	t.wakeWriter()
	d.mu.Unlock()
	select {
	case <-r.written:
		return nil
	case <-t.ctx.Done():
		return errStopped()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// UpdateTaskStatus accepts a node's task status reports. It returns before they are committed;
// a node resends all statuses when it registers.
func (d *Dispatcher) UpdateTaskStatus(ctx context.Context, req *api.UpdateTaskStatusRequest) (*api.UpdateTaskStatusResponse, error) {
	nodeID, _, err := d.cfg.Caller(ctx)
	if err != nil {
		return nil, err
	}
	t, _, err := d.check(nodeID, req.GetSessionId())
	if err != nil {
		return nil, err
	}
	view := d.cfg.State.View()
	for _, u := range req.GetUpdates() {
		if task := view.Task(u.GetTaskId()); task != nil && task.GetNodeId() != nodeID {
			return nil, status.Error(codes.PermissionDenied, "cannot update a task not assigned this node")
		}
	}
	for {
		d.mu.Lock()
		if len(t.pending.tasks) < maxPending {
			for _, u := range req.GetUpdates() {
				if u.GetStatus() != nil {
					t.pending.task(u.GetTaskId(), u.GetStatus())
				}
			}
			t.wakeWriter()
			d.mu.Unlock()
			return new(api.UpdateTaskStatusResponse), nil
		}
		room := t.room
		d.mu.Unlock()
		select {
		case <-room:
		case <-t.ctx.Done():
			return nil, errStopped()
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// write writes reports: whatever came in while the last write was in flight goes together.
func (d *Dispatcher) write(ctx context.Context, t *term) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.wake:
		}
		d.mu.Lock()
		b := t.pending
		t.pending = newBatch()
		close(t.room)
		t.room = make(chan struct{})
		d.mu.Unlock()
		if b.empty() {
			continue
		}
		if err := d.commit(ctx, b); err != nil {
			return err
		}
		for _, w := range b.waits {
			close(w)
		}
	}
}

// commit writes a batch.
func (d *Dispatcher) commit(ctx context.Context, b *batch) error {
	ids := slices.Sorted(maps.Keys(b.nodes))
	if err := d.edit(ctx, ids, func(tx *store.Tx, id string) model.Object { return reportedNode(tx, id, b.nodes[id]) }); err != nil {
		return err
	}
	return d.edit(ctx, b.order, func(tx *store.Tx, id string) model.Object { return d.reportedTask(tx, id, b.tasks[id]) })
}

// edit replaces each record with the result of change, unless that is nil, using as many raft
// entries as needed.
func (d *Dispatcher) edit(ctx context.Context, ids []string, change func(tx *store.Tx, id string) model.Object) error {
	for len(ids) > 0 {
		done := 0
		var delays []time.Duration
		_, err := d.cfg.State.Update(ctx, func(tx *store.Tx) error {
			bytes := 0
			for done = 0; done < min(len(ids), replica.EntryObjects); done++ {
				o := change(tx, ids[done])
				if o == nil {
					continue
				}
				size := proto.Size(o) + 16
				if bytes > 0 && bytes+size > replica.EntryBytes {
					return nil
				}
				bytes += size
				if task, ok := o.(*api.Task); ok {
					if delay, ok := started(tx.Snapshot().Task(task.GetId()), task, tx.Now()); ok {
						delays = append(delays, delay)
					}
				}
				if err := tx.Update(o); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		for _, delay := range delays {
			d.metrics.scheduling.Observe(delay.Seconds())
		}
		ids = ids[done:]
	}
	return nil
}

// reportedNode returns the node with the report applied, or nil if nothing changes.
func reportedNode(tx *store.Tx, id string, r *nodeReport) model.Object {
	old := tx.Snapshot().Node(id)
	if old == nil {
		return nil
	}
	node := model.Clone(old)
	node.Status = &api.NodeStatus{State: r.state, Addr: r.addr}
	reason.SetMessage(node.GetStatus(), r.message, r.reason)
	if r.addr == "" || r.addr == "@" {
		node.Status.Addr = old.GetStatus().GetAddr()
	}
	if r.description != nil {
		node.Description = r.description
	}
	if proto.Equal(old.GetStatus(), node.GetStatus()) && proto.Equal(old.GetDescription(), node.GetDescription()) {
		return nil
	}
	return node
}

// reportedTask returns the task with the reported status applied, or nil if it is gone or nothing changes.
func (d *Dispatcher) reportedTask(tx *store.Tx, id string, s *api.TaskStatus) model.Object {
	old := tx.Snapshot().Task(id)
	if old == nil || s.GetState() < old.GetStatus().GetState() || sameStatus(old.GetStatus(), s) {
		return nil
	}
	if old.GetStatus().GetState() != s.GetState() {
		d.cfg.Log.Debug("task changed", slog.String("task_id", old.GetId()), slog.String("state", model.StateName(s.GetState())))
	}
	task := model.CopyTask(old)
	task.Status = s // not shared, so it may be modified
	task.Status.AppliedBy = d.cfg.NodeID
	task.Status.AppliedAt = timestamppb.New(tx.Now())
	return task
}

// sameStatus reports whether a reported status equals the stored one.
func sameStatus(old, s *api.TaskStatus) bool {
	if old.GetState() != s.GetState() {
		return false
	}
	o := model.Clone(old)
	o.AppliedBy, o.AppliedAt = "", nil
	return proto.Equal(o, s)
}

// markUnknown moves all ready nodes to the unknown state at the start of a term.
func (d *Dispatcher) markUnknown(ctx context.Context) error {
	var ids []string
	for node := range d.cfg.State.View().Nodes() {
		switch node.GetStatus().GetState() {
		case api.NodeStatus_DOWN, api.NodeStatus_UNKNOWN, api.NodeStatus_DISCONNECTED:
		case api.NodeStatus_READY:
			ids = append(ids, node.GetId())
		}
	}
	return d.edit(ctx, ids, func(tx *store.Tx, id string) model.Object {
		old := tx.Snapshot().Node(id)
		if old == nil {
			return nil
		}
		node := model.Clone(old)
		node.Status = &api.NodeStatus{
			State:   api.NodeStatus_UNKNOWN,
			Message: `Node moved to "unknown" state due to leadership change in cluster`,
			Addr:    old.GetStatus().GetAddr(),
		}
		return node
	})
}
