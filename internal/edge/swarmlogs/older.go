package swarmlogs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/logs"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/platform/logflow"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// settle is the idle time after which an older node's existing lines count as fully read.
	settle = 700 * time.Millisecond
	// mostKept bounds the lines buffered from an older node to compute the tail of the matches.
	mostKept = 10000
)

// older reads the logs of an older node's tasks over the SwarmKit protocol and filters them locally.
// Tasks assigned to the node later are subscribed to as they appear.
func (n *nodeLog) older(ctx context.Context, seen *store.Snapshot) error {
	cursor, err := n.manager.Follow()
	if err != nil {
		return err
	}
	asked := map[string]bool{}
	for first := true; ; first = false {
		if !first {
			seen, err = scope.View(ctx, cursor.Snapshot())
			if err != nil {
				return err
			}
		}
		for t := range seen.TasksByNode(n.id) {
			wanted := n.query.GetAll() || slices.Contains(n.query.GetServiceIds(), t.GetServiceId()) ||
				slices.Contains(n.query.GetTaskIds(), t.GetId())
			if wanted && !asked[t.GetId()] && t.GetStatus().GetState() >= api.TaskState_RUNNING {
				asked[t.GetId()] = true
				o := &olderLog{nodeLog: n, task: t, filter: logs.Filter{Before: int(n.query.GetBefore()), After: int(n.query.GetAfter())}, all: !first}
				n.merger.Add(o.read)
			}
		}
		if !n.query.GetFollow() || n.query.GetServiceIds() == nil && !n.query.GetAll() && len(asked) == len(n.query.GetTaskIds()) {
			return nil
		}
		if first {
			if err := n.send(logflow.NoWait()); err != nil {
				return err
			}
		}
		if _, _, err := cursor.Next(ctx); err != nil {
			return err
		}
	}
}

// olderLog reads the log of one task of an older node.
type olderLog struct {
	*nodeLog

	task   *api.Task
	filter logs.Filter
	find   *logs.Finder
	all    bool // whatever the query's tail
	// last is the timestamp of the last line received, and same the number of lines with it: the resume point.
	last time.Time
	same int
}

func (o *olderLog) read(ctx context.Context, send logflow.SendFunc) error {
	var err error
	o.find, err = logs.NewFinder(o.query.GetPattern())
	if err != nil {
		return err
	}
	if tail := o.query.Tail; tail != nil && !o.all && (o.find != nil || o.query.GetUntil() != nil) {
		var kept []*skepv1.LogLine
		most := min(int(*tail), mostKept)
		if err := o.subscribe(ctx, false, func(m *skepv1.LogLines) error {
			kept = append(kept, m.GetLines()...)
			kept = kept[max(0, len(kept)-most):]
			return nil
		}); err != nil {
			return o.missing(ctx, err)
		}
		o.all = true
		if err := send(&skepv1.LogLines{Lines: kept, Live: true}); err != nil || !o.query.GetFollow() {
			return err
		}
	}
	for {
		err := o.subscribe(ctx, o.query.GetFollow(), send)
		if err == nil || ctx.Err() != nil || !o.query.GetFollow() {
			return o.missing(ctx, err)
		}
		if err := send(nil); err != nil {
			return err
		}
		select { // the leader changed, or the node has gone for a while
		case <-time.After(pause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// missing reports the node, once, if its lines could not be read.
func (o *olderLog) missing(ctx context.Context, cause error) (err error) {
	if cause == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	o.missed.Do(func() {
		err = o.pass(Part{
			Note: fmt.Sprintf("node %s does not answer: its lines are missing", o.name), NodeID: o.id, Problem: "node " + o.id + " is not available",
		})
	})
	return err
}

// subscribe resumes reading the log where it left off.
func (o *olderLog) subscribe(ctx context.Context, follow bool, send logflow.SendFunc) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	client, err := cluster.Client(o.manager, api.NewLogsClient)
	if err != nil {
		return err
	}
	options := &api.LogSubscriptionOptions{Follow: follow, Since: o.query.GetSince()}
	if o.query.GetStdout() {
		options.Streams = append(options.Streams, api.LogStream_LOG_STREAM_STDOUT)
	}
	if o.query.GetStderr() {
		options.Streams = append(options.Streams, api.LogStream_LOG_STREAM_STDERR)
	}
	skip := o.same
	switch {
	case !o.last.IsZero():
		options.Since = timestamppb.New(o.last)
	case !o.all && o.query.Tail != nil && o.find == nil && o.query.GetUntil() == nil:
		options.Tail = -int64(o.query.GetTail()) - 1
	}
	stream, err := client.SubscribeLogs(ctx, &api.SubscribeLogsRequest{
		Selector: &api.LogSelector{TaskIds: []string{o.task.GetId()}}, Options: options,
	})
	if err != nil {
		return wire.FromStatus(err)
	}
	got, ended := make(chan *api.SubscribeLogsMessage), make(chan error, 1)
	go func() {
		for {
			m, err := stream.Recv()
			if err != nil {
				ended <- err
				return
			}
			select {
			case got <- m:
			case <-ctx.Done():
				return
			}
		}
	}()
	quiet := time.NewTimer(settle)
	defer quiet.Stop()
	for {
		select {
		case m := <-got:
			if err := send(o.lines(m, &skip)); err != nil {
				return err
			}
			quiet.Reset(settle)
		case <-quiet.C:
			if err := send(&skepv1.LogLines{Live: true}); err != nil {
				return err
			}
		case err := <-ended:
			if errors.Is(err, io.EOF) {
				return nil
			}
			return wire.FromStatus(err)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// lines returns the matching lines of a message, skipping those already received.
func (o *olderLog) lines(m *api.SubscribeLogsMessage, skip *int) *skepv1.LogLines {
	out := new(skepv1.LogLines)
	for _, l := range m.GetMessages() {
		at := l.GetTimestamp().AsTime()
		if *skip > 0 && at.Equal(o.last) {
			*skip--
			continue
		}
		*skip = 0
		if !at.Equal(o.last) {
			o.last, o.same = at, 0
		}
		o.same++
		until := o.query.GetUntil()
		found := (until == nil || !at.After(until.AsTime())) && o.find.In(l.GetData())
		out.Lines = append(out.Lines, o.filter.Next(found, func() *skepv1.LogLine {
			line := &skepv1.LogLine{
				Time: l.GetTimestamp(), ServiceId: l.GetContext().GetServiceId(),
				TaskId: l.GetContext().GetTaskId(), NodeId: l.GetContext().GetNodeId(),
				Stderr: l.GetStream() == api.LogStream_LOG_STREAM_STDERR, Data: l.GetData(), File: "time", Offset: at.UnixNano() + int64(o.same) - 1,
			}
			for _, a := range l.GetAttrs() {
				if line.Attributes == nil {
					line.Attributes = map[string]string{}
				}
				line.Attributes[a.GetKey()] = a.GetValue()
			}
			return line
		})...)
	}
	return out
}
