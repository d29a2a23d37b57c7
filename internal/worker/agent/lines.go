package agent

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/logs"
	"github.com/skep-dev/skep/internal/platform/logflow"
	"github.com/skep-dev/skep/internal/platform/tunnel"
	"github.com/skep-dev/skep/internal/worker/logarchive"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

const (
	// logHold is how long a new line waits for older ones of other tasks.
	logHold = 100 * time.Millisecond
	// logBeat is the keepalive interval of an idle log stream.
	logBeat = time.Second
	// logProgress is how often a reader reports its position while it finds no matching lines.
	logProgress = 250 * time.Millisecond
)

// serveLogs serves one LogQuery from a manager.
func (a *Agent) serveLogs(ctx context.Context, conn *tunnel.Conn) error {
	q := new(skepv1.LogQuery)
	if err := protodelim.UnmarshalFrom(bufio.NewReader(conn), q); err != nil {
		return model.Wrap(model.Invalid, err, "receive log query")
	}
	find, err := logs.NewFinder(q.GetPattern())
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	var beats sync.WaitGroup
	defer beats.Wait()
	defer cancel()
	out := logflow.NewPulse(conn)
	beats.Go(func() { out.Beat(ctx, logBeat, func() error { return sendLines(out, new(skepv1.LogLines)) }) })
	r := &lineReader{agent: a, query: q, find: find, merger: logflow.NewMerger(logHold)}
	r.tell = func(lines *skepv1.LogLines) error { return sendLines(out, lines) }
	if q.GetHttps() {
		for _, id := range q.GetServiceIds() { // each access log takes the place of a task's log
			r.merger.Add(r.newTaskLog(&api.Task{Id: id, ServiceId: id}).source(true))
		}
	} else {
		r.merger.Add(r.tasks)
	}
	return r.merger.Run(ctx, r.tell)
}

// sendLines writes a length-prefixed message.
func sendLines(out io.Writer, lines *skepv1.LogLines) error {
	var b bytes.Buffer
	if _, err := protodelim.MarshalTo(&b, lines); err != nil {
		return err
	}
	_, err := out.Write(b.Bytes())
	return err
}

// lineReader reads what one LogQuery asks for.
type lineReader struct {
	agent  *Agent
	query  *skepv1.LogQuery
	find   *logs.Finder
	merger *logflow.Merger
	// tell sends a message to the manager.
	tell func(*skepv1.LogLines) error
}

// tasks adds a source for each task that the query selects and, with follow, for tasks that start later.
func (r *lineReader) tasks(ctx context.Context, send logflow.SendFunc) error {
	selector := &api.LogSelector{ServiceIds: r.query.GetServiceIds(), TaskIds: r.query.GetTaskIds()}
	if r.query.GetAll() {
		selector.NodeIds = []string{r.agent.cfg.NodeID}
	}
	began := map[string]bool{}
	for first := true; ; first = false {
		tasks, changed := r.agent.worker.selected(selector)
		for _, m := range tasks {
			task, readable := m.logged()
			if began[m.id] || !readable || task.GetStatus().GetContainer().GetContainerId() == "" {
				continue
			}
			began[m.id] = true
			r.merger.Add(r.newTaskLog(task).source(first))
		}
		if first {
			if err := cmp.Or(r.reportRotation(ctx, began), r.addArchived(began)); err != nil {
				return err
			}
		}
		if !r.query.GetFollow() || len(selector.GetServiceIds())+len(selector.GetNodeIds()) == 0 && settled(selector, tasks, began) {
			return nil
		}
		if first {
			if err := send(logflow.NoWait()); err != nil {
				return err
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// AccessLogs is implemented by a Router that logs requests.
type AccessLogs interface {
	// AccessLog reads a service's access log like runtime.Engine reads a container's log.
	AccessLog(ctx context.Context, serviceID string, o runtime.LogOptions, each func(runtime.LogLine) error) error
}

// settled reports whether every task selected by ID is being read or ended without a container.
func settled(s *api.LogSelector, tasks []*managed, began map[string]bool) bool {
	n := 0
	for _, m := range tasks {
		task, _ := m.current()
		if began[m.id] || model.Terminal(task.GetStatus().GetState()) {
			n++
		}
	}
	return n == len(s.GetTaskIds())
}

func (r *lineReader) newTaskLog(task *api.Task) *taskLog {
	return &taskLog{
		lineReader: r, task: task, lines: make(chan *skepv1.LogLines, logBatch/4), told: time.Now(),
		filter: logs.Filter{Before: int(r.query.GetBefore()), After: int(r.query.GetAfter())},
	}
}

// source returns the source for the log. tail is false for tasks that started after the query, which are read from the
// beginning.
func (t *taskLog) source(tail bool) logflow.Source {
	return func(ctx context.Context, send logflow.SendFunc) error {
		ctx, cancel := context.WithCancel(ctx)
		var reading sync.WaitGroup
		defer reading.Wait()
		defer cancel()
		reading.Go(func() {
			defer close(t.lines)
			err := t.read(ctx, tail)
			if err != nil && ctx.Err() == nil && model.KindOf(err) != model.NotFound && model.KindOf(err) != model.Unimplemented {
				t.agent.cfg.Log.Warn("read logs of task", slog.String("task_id", t.task.GetId()), slog.Any("error", err))
			}
		})
		for first := range t.lines {
			if err := send(t.gather(first)); err != nil {
				return err
			}
		}
		return ctx.Err()
	}
}

// taskLog reads the log of one task, on one goroutine.
type taskLog struct {
	*lineReader

	task *api.Task
	// archived is the log of a removed task, or nil.
	archived *logarchive.Log
	filter   logs.Filter
	lines    chan *skepv1.LogLines
	place    runtime.LogPlace // position after the last line read
	// earlier is the number of upcoming matches to skip because they precede the requested tail.
	earlier int
	any     bool // a line was sent
	told    time.Time
}

// gather appends queued messages to m without blocking.
func (t *taskLog) gather(m *skepv1.LogLines) *skepv1.LogLines {
	for size := textSize(m); len(m.GetLines()) < logBatch && size < longestLine; {
		select {
		case more, ok := <-t.lines:
			if !ok {
				return m
			}
			size += textSize(more)
			m.Lines = append(m.Lines, more.GetLines()...)
			m.Places = append(m.Places, more.GetPlaces()...)
			m.Live = m.GetLive() || more.GetLive()
			if more.GetThrough() != nil {
				m.Through = more.GetThrough()
			}
		default:
			return m
		}
	}
	return m
}

// textSize returns the bytes of text in the lines of m.
func textSize(m *skepv1.LogLines) (size int) {
	for _, l := range m.GetLines() {
		size += len(l.GetData())
	}
	return size
}

func (t *taskLog) read(ctx context.Context, tail bool) error {
	from, last, backlog := runtime.LogPlace{}, -1, t.next(ctx)
	for _, p := range t.query.GetPlaces() {
		if p.GetTaskId() == t.task.GetId() {
			from, tail = runtime.LogPlace{File: p.GetFile(), Offset: p.GetOffset()}, false
			t.place, t.filter.Owed = from, int(p.GetOwed())
		}
	}
	if tail && t.query.Tail != nil {
		var err error
		from, last, err = t.start(ctx, int(t.query.GetTail()))
		if err != nil {
			return err
		}
		t.place = from
		if !t.query.GetFollow() {
			backlog = t.atMost(t.earlier+int(t.query.GetTail()), backlog)
		}
	}
	// Read the existing lines first, so that the end of the backlog can be signaled.
	if err := t.pass(ctx, runtime.LogOptions{From: from, Tail: last}, backlog); err != nil && !errors.Is(err, errTailEnded) {
		return err
	}
	t.earlier = 0
	end := &skepv1.LogLines{Live: true}
	if !t.any && t.place != (runtime.LogPlace{}) {
		end.Places = []*skepv1.LogPlace{{TaskId: t.task.GetId(), File: t.place.File, Offset: t.place.Offset, Owed: uint32(t.filter.Owed)}}
	}
	if err := t.send(ctx, end); err != nil || !t.query.GetFollow() || t.archived != nil {
		return err
	}
	follow := ctx
	if until := t.query.GetUntil(); until != nil {
		var cancel context.CancelFunc
		follow, cancel = context.WithDeadline(ctx, until.AsTime())
		defer cancel()
	}
	err := t.pass(follow, runtime.LogOptions{From: t.place, Tail: -1, Follow: true}, t.next(follow))
	if follow.Err() != nil {
		return ctx.Err()
	}
	return err
}

var errTailEnded = errors.New("the tail has ended")

// atMost wraps each so that it ends with errTailEnded at the first match beyond a number. A busy log grows after start has
// found its tail.
func (t *taskLog) atMost(matches int, each func(runtime.LogLine) error) func(runtime.LogLine) error {
	return func(l runtime.LogLine) error {
		if t.found(l) {
			matches--
			if matches < 0 {
				return errTailEnded
			}
		}
		return each(l)
	}
}

// start returns where the requested tail begins, either as a position or as a number of lines from the end.
func (t *taskLog) start(ctx context.Context, tail int) (from runtime.LogPlace, last int, err error) {
	if tail > 0 && t.find == nil && t.query.GetUntil() == nil && t.query.GetStdout() && t.query.GetStderr() &&
		!t.endsWithLongLines(ctx, tail) {
		return from, tail, nil // the engine counts lines faster
	}
	ends := logs.NewTail[runtime.LogPlace](tail, t.filter.Before)
	look := func(l runtime.LogLine) error {
		ends.Next(tail > 0 && t.found(l), l.Place)
		return nil
	}
	if tail == 0 { // the last line of either stream gives the end position
		err = t.logs(ctx, runtime.LogOptions{Stdout: true, Stderr: true, Tail: 1}, look)
	} else {
		err = t.pass(ctx, runtime.LogOptions{Tail: -1}, look)
	}
	start := ends.Start()
	t.earlier = start.Earlier
	return start.Place, -1, err
}

// logs reads the log of the task's container, or the access log of its service.
func (t *taskLog) logs(ctx context.Context, o runtime.LogOptions, each func(runtime.LogLine) error) error {
	if t.archived != nil {
		return runtime.ReadLogFile(ctx, t.archived.Path, o, nil, each)
	}
	if !t.query.GetHttps() {
		return t.agent.cfg.Engine.Logs(ctx, t.task.GetStatus().GetContainer().GetContainerId(), o, each)
	}
	if router, ok := t.agent.cfg.Router.(AccessLogs); ok {
		return router.AccessLog(ctx, t.task.GetServiceId(), o, each)
	}
	return nil
}

func (t *taskLog) pass(ctx context.Context, o runtime.LogOptions, each func(runtime.LogLine) error) error {
	o.Stdout, o.Stderr = t.query.GetStdout(), t.query.GetStderr()
	var lines lineJoiner
	if err := t.logs(ctx, o, func(l runtime.LogLine) error { return lines.add(l, each) }); err != nil {
		return err
	}
	return lines.flush(each)
}

// endsWithLongLines reports whether the last n entries of the log are not n whole lines.
func (t *taskLog) endsWithLongLines(ctx context.Context, n int) (long bool) {
	// The caller's own read reports errors.
	_ = t.logs(ctx, runtime.LogOptions{Stdout: true, Stderr: true, Tail: n + 1},
		func(l runtime.LogLine) error {
			long = long || l.Partial
			return nil
		})
	return long
}

// found reports whether a line matches the query.
func (t *taskLog) found(l runtime.LogLine) bool {
	since, until := t.query.GetSince(), t.query.GetUntil()
	return (since == nil || !l.Time.Before(since.AsTime())) && (until == nil || !l.Time.After(until.AsTime())) && t.find.In(l.Data)
}

// next returns the callback that filters and sends each line.
func (t *taskLog) next(ctx context.Context) func(runtime.LogLine) error {
	return func(l runtime.LogLine) error {
		t.place = l.Place
		found := t.found(l)
		if found && t.earlier > 0 {
			t.earlier--
			found = false
		}
		lines := t.filter.Next(found, func() *skepv1.LogLine {
			line := &skepv1.LogLine{
				Time: timestamppb.New(l.Time), ServiceId: t.task.GetServiceId(), TaskId: t.task.GetId(), NodeId: t.agent.cfg.NodeID,
				Stderr: l.Stderr, Data: slices.Clone(l.Data), Attributes: l.Attrs, File: l.Place.File, Offset: l.Place.Offset,
			}
			if t.archived != nil {
				line.ServiceName, line.Slot = t.archived.ServiceName, t.archived.Slot
			}
			return line
		})
		switch {
		case len(lines) > 0:
			t.any = true
			return t.send(ctx, &skepv1.LogLines{Lines: lines})
		case time.Since(t.told) > logProgress:
			return t.send(ctx, &skepv1.LogLines{Through: timestamppb.New(l.Time)})
		}
		return nil
	}
}

func (t *taskLog) send(ctx context.Context, m *skepv1.LogLines) error {
	t.told = time.Now()
	select {
	case t.lines <- m:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
