package swarmlogs

import (
	"bufio"
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// script is what a node does with one query. When it returns an error, the tunnel breaks.
type script func(ctx context.Context, q *skepv1.LogQuery, send func(*skepv1.LogLines)) error

// swarm is a manager whose nodes act by scripts, one for each time that they are asked.
type swarm struct {
	*replica.Memory

	mu     sync.Mutex
	nodes  map[string][]script
	older  api.LogsClient
	asking sync.WaitGroup
}

func (s *swarm) Follow() (*replica.Cursor, error)        { return s.Memory.Follow(), nil }
func (s *swarm) Conn() (grpc.ClientConnInterface, error) { return logsConn{older: s.older}, nil }

// logsConn is a connection to a leader whose only service is a fake of Logs.
type logsConn struct {
	grpc.ClientConnInterface

	older api.LogsClient
}

func (c logsConn) NewStream(ctx context.Context, _ *grpc.StreamDesc, _ string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return &logsStream{subscribe: func(req *api.SubscribeLogsRequest) (api.Logs_SubscribeLogsClient, error) {
		return c.older.SubscribeLogs(ctx, req)
	}}, nil
}

type logsStream struct {
	api.Logs_SubscribeLogsClient

	subscribe func(*api.SubscribeLogsRequest) (api.Logs_SubscribeLogsClient, error)
}

func (s *logsStream) CloseSend() error { return nil }

func (s *logsStream) SendMsg(req any) (err error) {
	s.Logs_SubscribeLogsClient, err = s.subscribe(req.(*api.SubscribeLogsRequest))
	return err
}

func (s *logsStream) RecvMsg(into any) error {
	m, err := s.Recv()
	if err == nil {
		proto.Merge(into.(proto.Message), m)
	}
	return err
}

// broken is the end of a tunnel that breaks with an error.
type broken struct {
	net.Conn

	why chan error
}

func (b broken) Read(p []byte) (int, error) {
	n, err := b.Conn.Read(p)
	if err != nil {
		select {
		case why := <-b.why:
			return n, why
		default:
		}
	}
	return n, err
}

func (s *swarm) Reach(ctx context.Context, nodeID, _ string) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := s.nodes[nodeID]
	if len(list) == 0 {
		return nil, model.Errorf(model.Unavailable, "node %s has no connection to the managers at the moment", nodeID)
	}
	if list[0] == nil {
		return nil, model.Errorf(model.Unimplemented, "node %s runs Docker Engine", nodeID)
	}
	s.nodes[nodeID] = list[1:]
	here, there := net.Pipe()
	b := broken{Conn: here, why: make(chan error, 1)}
	s.asking.Go(func() {
		defer there.Close()
		q := new(skepv1.LogQuery)
		if err := protodelim.UnmarshalFrom(bufio.NewReader(there), q); err != nil {
			return
		}
		if err := list[0](ctx, q, func(m *skepv1.LogLines) { _, _ = protodelim.MarshalTo(there, m) }); err != nil {
			b.why <- err
		}
	})
	return b, nil
}

// lines makes lines of a task; each text begins with its second, which is also its place.
func lines(task string, texts ...string) *skepv1.LogLines {
	m := new(skepv1.LogLines)
	for _, text := range texts {
		second := int64(text[0] - '0')
		m.Lines = append(m.Lines, &skepv1.LogLine{
			Time: timestamppb.New(time.Unix(second, 0)), TaskId: task, NodeId: "n" + task[1:], Data: []byte(text), File: "f", Offset: second,
		})
	}
	return m
}

// read reads the logs of service s, with tasks t1 on node n1 and t2 on n2, for a time or until its end.
func read(
	t *testing.T, nodes map[string][]script, older api.LogsClient, q *skepv1.LogQuery, retryTimeout time.Duration,
) (got string, took time.Duration, err error) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &swarm{Memory: replica.NewMemory(store.Empty()), nodes: nodes, older: older}
		if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
			err := tx.Create(&api.Service{Id: "s", Spec: &api.ServiceSpec{Annotations: &api.Annotations{Name: "web"}}})
			for id := range nodes {
				err = errors.Join(err,
					tx.Create(&api.Node{
						Id: id, Description: &api.NodeDescription{Hostname: "host-" + id}, Status: &api.NodeStatus{State: api.NodeStatus_READY},
					}),
					tx.Create(&api.Task{Id: "t" + id[1:], ServiceId: "s", NodeId: id, Status: &api.TaskStatus{State: api.TaskState_RUNNING}}))
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), retryTimeout)
		begin := time.Now()
		err = New(s).Read(ctx, Selection{Services: []string{"s"}}, q, func(p Part) error {
			for _, l := range p.Lines {
				got += string(l.GetData()) + " "
			}
			if p.Note != "" {
				got += "(" + p.Note + ") "
			}
			return nil
		})
		took = time.Since(begin)
		cancel()
		synctest.Wait() // Read does not wait for the goroutine that called Reach for a silent node
		s.asking.Wait()
	})
	return strings.TrimSpace(got), took, err
}

func wait(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

// TestGoesOn: when the tunnels break, as all do when the leader changes, nodes are asked for what is behind the last
// line of each task.
func TestGoesOn(t *testing.T) {
	var second *skepv1.LogQuery
	got, _, err := read(t, map[string][]script{
		"n1": {
			func(_ context.Context, _ *skepv1.LogQuery, send func(*skepv1.LogLines)) error {
				send(lines("t1", "1a", "3a"))
				send(&skepv1.LogLines{Live: true, Places: []*skepv1.LogPlace{{TaskId: "t9", File: "f", Offset: 7}}})
				return errors.New("the leader changed")
			},
			func(ctx context.Context, q *skepv1.LogQuery, send func(*skepv1.LogLines)) error {
				second = q
				send(lines("t1", "4a"))
				send(&skepv1.LogLines{Live: true})
				return wait(ctx)
			},
		},
		"n2": {func(ctx context.Context, _ *skepv1.LogQuery, send func(*skepv1.LogLines)) error {
			send(lines("t2", "2b"))
			send(&skepv1.LogLines{Live: true})
			for {
				select {
				case <-time.After(time.Second):
					send(new(skepv1.LogLines))
				case <-ctx.Done():
					return nil
				}
			}
		}},
	}, nil, &skepv1.LogQuery{Follow: true, Tail: new(uint32(5))}, 2*time.Second)
	if got != "1a 2b 3a 4a" || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %q, %v", got, err)
	}
	if second.Tail != nil || len(second.GetPlaces()) != 2 {
		t.Errorf("then it asked for %v", second)
	}
	for _, p := range second.GetPlaces() {
		if p.GetTaskId() == "t1" && p.GetOffset() != 3 || p.GetTaskId() == "t9" && p.GetOffset() != 7 {
			t.Errorf("place %v", p)
		}
	}
}

// TestSilentNode: it is reported, does not block other nodes, and is read again when it responds.
func TestSilentNode(t *testing.T) {
	talks := func(_ context.Context, _ *skepv1.LogQuery, send func(*skepv1.LogLines)) error {
		send(lines("t1", "1a", "2a"))
		return nil
	}
	got, took, err := read(t,
		map[string][]script{"n1": {talks}, "n2": {func(ctx context.Context, _ *skepv1.LogQuery, _ func(*skepv1.LogLines)) error {
			return wait(ctx)
		}}}, nil, new(skepv1.LogQuery), time.Minute)
	if got != "(node host-n2 does not answer: its lines are missing) 1a 2a" &&
		got != "1a 2a (node host-n2 does not answer: its lines are missing)" || err != nil || took > 20*time.Second {
		t.Errorf("got %q after %v, %v", got, took, err)
	}
	got, _, _ = read(t,
		map[string][]script{"n1": {talks}, "n2": {func(ctx context.Context, _ *skepv1.LogQuery, send func(*skepv1.LogLines)) error {
			time.Sleep(5 * time.Second)
			send(lines("t2", "0b"))
			return wait(ctx)
		}}}, nil, &skepv1.LogQuery{Follow: true}, 7*time.Second)
	if !strings.Contains(got, "missing)") || !strings.HasSuffix(got, "(node host-n2 answers again) 0b") {
		t.Errorf("followed: %q", got)
	}
}

// olderLogs sends the log of a task as Docker's nodes do, and breaks off after two lines the first time.
type olderLogs struct {
	api.LogsClient

	mu     sync.Mutex
	broken bool
}

type olderStream struct {
	grpc.ServerStreamingClient[api.SubscribeLogsMessage]

	gone   <-chan struct{}
	lines  []*api.LogMessage
	breaks bool
}

func (o *olderLogs) SubscribeLogs(
	ctx context.Context, req *api.SubscribeLogsRequest, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[api.SubscribeLogsMessage], error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	s := &olderStream{gone: ctx.Done()}
	for _, text := range []string{"1 hit", "2 hit", "2 hit again", "2 miss", "3 hit"} {
		at := time.Unix(int64(text[0]-'0'), 0)
		if since := req.GetOptions().GetSince(); since == nil || !at.Before(since.AsTime()) {
			s.lines = append(s.lines, &api.LogMessage{
				Context: &api.LogContext{TaskId: "t1", NodeId: "n1"}, Timestamp: timestamppb.New(at), Data: []byte(text),
			})
		}
	}
	if !o.broken {
		o.broken, s.breaks, s.lines = true, true, s.lines[:2]
	}
	return s, nil
}

func (s *olderStream) Recv() (*api.SubscribeLogsMessage, error) {
	if len(s.lines) > 0 {
		m := &api.SubscribeLogsMessage{Messages: s.lines[:1]}
		s.lines = s.lines[1:]
		return m, nil
	}
	if s.breaks {
		return nil, errors.New("log broker is stopped")
	}
	<-s.gone
	return nil, context.Canceled
}

// TestOlderNode: the manager looks for the lines of a node that cannot, and also goes on there with no line lost or
// doubled.
func TestOlderNode(t *testing.T) {
	got, _, err := read(t, map[string][]script{"n1": {nil}}, &olderLogs{}, &skepv1.LogQuery{
		Follow: true, Stdout: true, Stderr: true, Pattern: &skepv1.LogPattern{Text: "hit"},
	}, 10*time.Second)
	if got != "1 hit 2 hit 2 hit again 3 hit" || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestLinesForTasksOfOtherNodes(t *testing.T) {
	sending := func(m ...*skepv1.LogLines) []script {
		return []script{func(_ context.Context, _ *skepv1.LogQuery, send func(*skepv1.LogLines)) error {
			for _, one := range m {
				send(one)
			}
			return nil
		}}
	}
	got, _, err := read(t, map[string][]script{
		"n1": sending(lines("t1", "1own")),
		"n2": sending(lines("t1", "2forged"), lines("t2", "3own"), lines("t9", "4removed")),
	}, nil, new(skepv1.LogQuery), time.Minute)
	if got != "1own 3own 4removed" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
}
