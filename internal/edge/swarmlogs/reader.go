package swarmlogs

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/logs"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/logflow"
)

const (
	// hold is how long a new line waits for older ones of other nodes.
	hold = 250 * time.Millisecond
	// silence is how long a node may be idle before it is reported. Nodes send a heartbeat each second.
	silence = 3 * time.Second
	// retryTimeout is how long an unresponsive node is retried when not following.
	retryTimeout = 8 * time.Second
	// slow is how long others wait for a node that is still looking for its first lines.
	slow = 10 * time.Second
	// pause and pauseLimit are the initial and maximum retry backoff.
	pause, pauseLimit = 200 * time.Millisecond, 5 * time.Second
)

// Reader reads the logs of a swarm.
type Reader struct{ manager cluster.Manager }

// New returns a Reader.
func New(manager cluster.Manager) *Reader { return &Reader{manager} }

// Selection identifies the services, tasks and nodes whose logs are read.
type Selection struct {
	Services, Tasks, Nodes []string // ids
	// AccessLogs are the IDs of the services whose access logs are read.
	AccessLogs []string
}

// Part is some of what a Reader reads.
type Part struct {
	Lines []*skepv1.LogLine
	// Live is set once, after all existing lines have been emitted.
	Live bool
	// Note is a status message about the node NodeID. Problem is the equivalent for older clients, or ""
	// if the node has recovered.
	Note, NodeID, Problem string
	// Notice says which logs of removed tasks could not be searched.
	Notice string
}

// Read passes the lines that a query asks for to emit, one call after the other, until there are no more. The
// query's own selection is not used.
func (r *Reader) Read(ctx context.Context, from Selection, query *skepv1.LogQuery, emit func(Part) error) error {
	if _, err := logs.NewFinder(query.GetPattern()); err != nil {
		return err
	}
	cursor, err := r.manager.Follow()
	if err != nil {
		return err
	}
	work, stop := context.WithCancel(ctx)
	defer stop()
	one := &reading{
		Reader: r, selection: from, query: query, cursor: cursor, merger: logflow.NewMerger(hold), emit: emit,
		asked: map[nodeSource]bool{}, notes: map[string]string{}, stop: stop,
	}
	one.merger.Add(one.nodes)
	err = one.merger.Run(work, func(m *skepv1.LogLines) error {
		if len(m.GetLines()) == 0 && !m.GetLive() {
			return nil
		}
		if m.GetLive() {
			if err := one.gaps.report(one.pass); err != nil {
				return err
			}
		}
		return one.pass(Part{Lines: m.GetLines(), Live: m.GetLive()})
	})
	if work.Err() != nil {
		return ctx.Err()
	}
	return err
}

// reading is one call of Read.
type reading struct {
	*Reader

	selection Selection
	query     *skepv1.LogQuery
	cursor    *replica.Cursor
	merger    *logflow.Merger
	asked     map[nodeSource]bool
	stop      func() // ends all sources
	gaps      gaps

	passing sync.Mutex // held while emit runs
	emit    func(Part) error
	notes   map[string]string // the last of each node, which may have two sources
}

// nodeSource identifies the logs of a node's tasks, or those of its router.
type nodeSource struct {
	nodeID string
	router bool
}

func (r *reading) pass(p Part) error {
	r.passing.Lock()
	defer r.passing.Unlock()
	if p.Note != "" {
		if r.notes[p.NodeID] == p.Note {
			return nil
		}
		r.notes[p.NodeID] = p.Note
	}
	return r.emit(p)
}

// nodes adds a source for each node that has logs of the selection; with follow also for those that get some.
func (r *reading) nodes(ctx context.Context, send logflow.SendFunc) error {
	for first := true; ; first = false {
		s, err := scope.View(ctx, r.cursor.Snapshot())
		if err != nil {
			return err
		}
		ids := r.selection.nodes(s)
		if first && r.query.GetArchived() && len(r.selection.Services) > 0 {
			ids = append(ids, r.archivingNodes(s.Whole(), ids)...)
		}
		for _, id := range ids {
			r.add(nodeSource{nodeID: id}, s)
		}
		if len(r.selection.AccessLogs) > 0 {
			for _, id := range routingNodes(s.Whole()) {
				r.add(nodeSource{nodeID: id, router: true}, s)
			}
		}
		if !r.query.GetFollow() {
			return nil
		}
		if first {
			if err := send(logflow.NoWait()); err != nil {
				return err
			}
		}
		onlyTasks := len(r.selection.Services)+len(r.selection.Nodes)+len(r.selection.AccessLogs) == 0
		if onlyTasks && r.selection.ended(s) {
			time.AfterFunc(retryTimeout, r.stop) // the nodes end by themselves, unless one has forgotten its task
			return nil
		}
		if _, _, err := r.cursor.Next(ctx); err != nil {
			return err
		}
	}
}

// add starts to read a source, unless that has begun or its node is gone.
func (r *reading) add(source nodeSource, seen *store.Snapshot) {
	if r.asked[source] || seen.Whole().Node(source.nodeID) == nil {
		return
	}
	r.asked[source] = true
	if source.router {
		r.merger.Add(r.node(source.nodeID, seen, r.accessQuery()))
	} else {
		r.merger.Add(r.node(source.nodeID, seen, r.queryFor(source.nodeID, seen)))
	}
}

// nodes returns the ids of the nodes that have or had tasks of a selection.
func (s Selection) nodes(state *store.Snapshot) []string {
	var ids []string
	add := func(t *api.Task) {
		if t.GetNodeId() != "" {
			ids = append(ids, t.GetNodeId())
		}
	}
	for _, id := range s.Services {
		for t := range state.TasksByService(id) {
			add(t)
		}
	}
	for _, id := range s.Tasks {
		if t := state.Task(id); t != nil {
			add(t)
		}
	}
	return append(ids, s.Nodes...)
}

// ended reports whether all tasks that are selected by themselves have ended.
func (s Selection) ended(state *store.Snapshot) bool {
	for _, id := range s.Tasks {
		if t := state.Task(id); t != nil && !model.Terminal(t.GetStatus().GetState()) {
			return false
		}
	}
	return true
}

// queryFor returns what to ask a node for.
func (r *reading) queryFor(nodeID string, seen *store.Snapshot) *skepv1.LogQuery {
	q, scoped := proto.CloneOf(r.query), seen.Whole() != seen
	q.ServiceIds = slices.Clone(r.selection.Services)
	for _, id := range r.selection.Tasks {
		if seen.Task(id).GetNodeId() == nodeID {
			q.TaskIds = append(q.TaskIds, id)
		}
	}
	for _, id := range r.selection.Nodes {
		if id != nodeID {
			continue
		}
		q.All = !scoped
		if scoped {
			for s := range seen.Services() {
				q.ServiceIds = append(q.ServiceIds, s.GetId())
			}
		}
	}
	return q
}

// nodeLog is the state of reading one node's logs.
type nodeLog struct {
	*reading

	id, name string
	query    *skepv1.LogQuery
	send     logflow.SendFunc
	places   map[string]*skepv1.LogPlace // resume position of each task
	live     bool
	quiet    bool      // reported as unresponsive
	lastSeen time.Time // time of the last message
	moved    time.Time // time of the last message with lines or progress
	missed   sync.Once // reports an older node only once
}

// node returns the source of one node's lines.
func (r *reading) node(id string, seen *store.Snapshot, query *skepv1.LogQuery) logflow.Source {
	return func(ctx context.Context, send logflow.SendFunc) error {
		n := &nodeLog{
			reading: r, id: id, name: cmp.Or(seen.Node(id).GetDescription().GetHostname(), id), query: query, send: send,
			places: map[string]*skepv1.LogPlace{}, lastSeen: time.Now(), moved: time.Now(),
		}
		retry := backoff.New(backoff.Policy{First: pause, Max: pauseLimit})
		for {
			before := n.lastSeen
			err := n.ask(ctx)
			switch {
			case err == nil || ctx.Err() != nil:
				return ctx.Err()
			case model.KindOf(err) == model.Unimplemented && !query.GetHttps() && !n.live && len(n.places) == 0:
				return n.older(ctx, seen)
			case model.KindOf(err) == model.Invalid:
				return err
			}
			if n.lastSeen.After(before) {
				retry.Reset()
			}
			if n.isDown() || time.Since(n.lastSeen) > silence {
				if err := n.silent(err.Error()); err != nil {
					return err
				}
			}
			if !r.query.GetFollow() && (n.isDown() || time.Since(n.lastSeen) > retryTimeout) {
				return nil
			}
			if err := retry.Wait(ctx); err != nil {
				return err
			}
		}
	}
}

// isDown reports whether the node's status is down.
func (n *nodeLog) isDown() bool {
	now, err := n.manager.Follow()
	return err == nil && now.Snapshot().Node(n.id).GetStatus().GetState() == api.NodeStatus_DOWN
}

// silent reports the node as unresponsive, once, and stops the merger from waiting for it.
func (n *nodeLog) silent(problem string) error {
	if n.quiet {
		return nil
	}
	n.quiet = true
	text := "does not answer"
	if n.isDown() {
		text = "is down"
	}
	if err := n.send(nil); err != nil {
		return err
	}
	return n.pass(Part{Note: fmt.Sprintf("node %s %s: its lines are missing", n.name, text), NodeID: n.id, Problem: problem})
}

// ask opens a tunnel to the node and takes its lines until it has no more, or the tunnel breaks.
func (n *nodeLog) ask(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	got, ended := make(chan *skepv1.LogLines), make(chan error, 1)
	go func() { ended <- n.receive(ctx, n.rest(), got) }()
	err := n.take(ctx, got, ended)
	cancel()
	return err
}

// rest returns the query for what has not come yet.
func (n *nodeLog) rest() *skepv1.LogQuery {
	q := proto.CloneOf(n.query)
	if n.live {
		q.Tail = nil // tasks that had no line before have new ones only
	}
	for _, p := range n.places {
		q.Places = append(q.Places, proto.CloneOf(p))
	}
	return q
}

func (n *nodeLog) receive(ctx context.Context, q *skepv1.LogQuery, got chan<- *skepv1.LogLines) error {
	conn, err := n.manager.Reach(ctx, n.id, logflow.Handler)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // nothing is buffered
	if _, err := protodelim.MarshalTo(conn, q); err != nil {
		return err
	}
	in := bufio.NewReaderSize(conn, 32<<10)
	for {
		m := new(skepv1.LogLines)
		if err := (protodelim.UnmarshalOptions{MaxSize: 64 << 20}).UnmarshalFrom(in, m); err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
		select {
		case got <- m:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// take forwards the node's messages, and reports the node if none arrive in time.
func (n *nodeLog) take(ctx context.Context, got <-chan *skepv1.LogLines, ended <-chan error) error {
	quiet := time.NewTimer(time.Until(n.lastSeen.Add(silence)))
	defer quiet.Stop()
	for {
		select {
		case m := <-got:
			if err := n.got(m); err != nil {
				return err
			}
			n.lastSeen = time.Now() // its lines may have waited for others
			quiet.Reset(silence)
		case err := <-ended:
			return err
		case <-quiet.C:
			if !n.query.GetFollow() && time.Since(n.lastSeen) > retryTimeout {
				return model.Errorf(model.Unavailable, "node %s is not available", n.id)
			}
			if err := n.silent("node " + n.id + " is not available"); err != nil {
				return err
			}
			quiet.Reset(retryTimeout)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// got takes one message of the node.
func (n *nodeLog) got(m *skepv1.LogLines) error {
	if n.quiet {
		n.quiet = false
		if err := n.pass(Part{Note: fmt.Sprintf("node %s answers again", n.name), NodeID: n.id}); err != nil {
			return err
		}
	}
	if m.GetCompleteSince() != nil {
		n.gaps.addDeleted(m.GetCompleteSince().AsTime())
	}
	if err := n.dropForeign(m); err != nil {
		return err
	}
	n.live = n.live || m.GetLive()
	for _, p := range m.GetPlaces() {
		n.places[p.GetTaskId()] = p
	}
	for _, l := range m.GetLines() {
		n.places[l.GetTaskId()] = behind(l, n.places[l.GetTaskId()], n.query.GetAfter())
	}
	if len(m.GetLines()) > 0 || m.GetThrough() != nil || n.live {
		n.moved = time.Now()
	}
	if time.Since(n.moved) > slow {
		return n.send(nil)
	}
	return n.send(m)
}

// dropForeign removes the lines that a node has sent for the tasks of other nodes, and attributes the rest to it. Access
// logs are exempt from the first, since a router logs the requests for the tasks of all nodes.
func (n *nodeLog) dropForeign(m *skepv1.LogLines) error {
	if len(m.GetLines()) == 0 {
		return nil
	}
	now, err := n.manager.Follow()
	if err != nil {
		return err
	}
	m.Lines = slices.DeleteFunc(m.GetLines(), func(l *skepv1.LogLine) bool {
		home := now.Snapshot().Task(l.GetTaskId()).GetNodeId() // unknown for a removed task
		return home != "" && home != n.id && !n.query.GetHttps()
	})
	for _, l := range m.GetLines() {
		l.NodeId = n.id
	}
	return nil
}

// behind returns the resume position after a line, given its task's previous position.
func behind(l *skepv1.LogLine, last *skepv1.LogPlace, after uint32) *skepv1.LogPlace {
	p := &skepv1.LogPlace{TaskId: l.GetTaskId(), File: l.GetFile(), Offset: l.GetOffset(), Owed: after}
	if l.GetBeside() {
		p.Owed = last.GetOwed() - min(1, last.GetOwed())
	}
	return p
}
