package replica

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// peerQueue bounds the messages waiting for one peer. Further ones are dropped and the
	// peer is reported unreachable; raft repeats what matters.
	peerQueue = 4096
	// sendWatchdog ends a call that makes no progress.
	sendWatchdog = 2 * time.Second
	// pipelineDelay is how long to wait for a response before sending the next message. On a low-latency
	// network the response arrives first, which keeps messages in order and concurrent calls few. On a
	// high-latency one, responses take longer than the heartbeat interval, and waiting would build a backlog.
	pipelineDelay = 10 * time.Millisecond
	// maxUnanswered bounds the calls to one peer; further messages stay in its queue.
	maxUnanswered = 256
	// maxMessage is the largest gRPC message that a receiver accepts.
	maxMessage = 4 << 20
	// redialAfter is how often gRPC's connect backoff, which grows to 3 s, is reset. A quick retry matters less
	// the longer a connection has been down, so the interval grows to a tenth of the downtime.
	redialAfter = 250 * time.Millisecond
	redialPart  = 10
	// maxResolving limits the concurrent address lookups, and the peers that are not in the local
	// log yet. Further ones wait until raft retries.
	maxResolving = 16
)

// transport holds the connections to the other members. set and send belong to the owner.
type transport struct {
	r     *Replica
	ctx   context.Context //nolint:containedctx // the life of the peers' goroutines
	stop  context.CancelFunc
	group sync.WaitGroup

	mu        sync.Mutex
	peers     map[uint64]*peer
	resolving map[uint64]bool
	verifying map[addressCheck]bool // members whose new address is being checked
}

type peer struct {
	t        *transport
	id       uint64
	addr     string
	queue    chan *raftpb.Message
	stop     context.CancelFunc
	hearsay  bool // not in our log yet
	isActive atomic.Bool
	trips    roundTrips
	heard    atomic.Pointer[contact]         // nil until it has sent a message
	conn     atomic.Pointer[grpc.ClientConn] // nil until dialed
}

func newTransport(r *Replica) *transport {
	ctx, stop := context.WithCancel(context.Background()) //nolint:forbidigo // ended by close
	return &transport{
		r: r, ctx: ctx, stop: stop, peers: make(map[uint64]*peer), resolving: make(map[uint64]bool), verifying: make(map[addressCheck]bool),
	}
}

// close ends all connections and waits for their goroutines.
func (t *transport) close() {
	t.mu.Lock() // verify starts nothing afterwards
	t.stop()
	t.mu.Unlock()
	t.group.Wait()
}

// active reports whether the last message to a member arrived.
func (t *transport) active(id uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.peers[id]
	return p != nil && p.isActive.Load()
}

func (t *transport) get(id uint64) *peer {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.peers[id]
}

// set updates the peers to match a roster. Peers learned from other members stay until they are
// removed.
func (t *transport) set(ros *roster) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, p := range t.peers {
		m := ros.members[id]
		if ros.removed[id] || m == nil && !p.hearsay || m != nil && m.GetAddr() != p.addr {
			p.stop()
			delete(t.peers, id)
		}
	}
	for id, m := range ros.members {
		if id != ros.self && t.peers[id] == nil {
			t.add(id, m.GetAddr(), false)
		}
	}
}

// add begins to send to a member. The caller holds mu.
func (t *transport) add(id uint64, addr string, hearsay bool) {
	ctx, stop := context.WithCancel(t.ctx)
	p := &peer{
		t: t, id: id, addr: addr, hearsay: hearsay, stop: stop,
		queue: make(chan *raftpb.Message, peerQueue),
	}
	t.peers[id] = p
	t.group.Go(func() { p.run(ctx) })
}

// resolve asks the other members for the address of one that is not in our log yet, such as
// a leader that joined while we were away. Until there is an answer its messages are
// dropped; raft repeats them.
func (t *transport) resolve(id uint64) {
	ros := t.r.members.Load()
	if ros.removed[id] || id == ros.self {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.resolving[id] || len(t.resolving) >= maxResolving {
		return
	}
	t.resolving[id] = true
	t.group.Go(func() {
		addr := t.ask(ros, id)
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.resolving, id)
		if addr != "" && t.peers[id] == nil && !t.r.members.Load().removed[id] {
			t.add(id, addr, true)
		}
	})
}

// addUnknown begins to send to a member that is not in our log yet, unless there are many
// such already.
func (t *transport) addUnknown(id uint64, addr string) {
	ros := t.r.members.Load()
	t.mu.Lock()
	defer t.mu.Unlock()
	unknown := 0
	for _, p := range t.peers {
		if p.hearsay {
			unknown++
		}
	}
	if unknown < maxResolving && t.peers[id] == nil && ros.members[id] == nil && !ros.removed[id] && id != ros.self {
		t.add(id, addr, true)
	}
}

// ask returns a member's address from the first peer that knows it, or "".
func (t *transport) ask(ros *roster, id uint64) string {
	ctx, cancel := context.WithTimeout(t.ctx, sendWatchdog)
	defer cancel()
	for _, other := range ros.ids() {
		p := t.get(other)
		if p == nil || p.conn.Load() == nil || other == id || ros.members[id] != nil && !p.isActive.Load() {
			continue
		}
		res, err := api.NewRaftClient(p.conn.Load()).ResolveAddress(ctx, &api.ResolveAddressRequest{RaftId: id})
		if err == nil {
			return res.GetAddr()
		}
	}
	return ""
}

// send queues messages for their receivers and never blocks.
func (m *member) send(msgs []*raftpb.Message) {
	for _, msg := range msgs {
		if msg.GetTo() == m.id || msg.GetType() == raftpb.MsgProp {
			continue
		}
		p := m.r.peers.get(msg.GetTo())
		if p == nil {
			m.r.peers.resolve(msg.GetTo())
			continue
		}
		select {
		case p.queue <- msg:
		default:
			m.raw.ReportUnreachable(msg.GetTo())
			if msg.GetType() == raftpb.MsgSnap {
				m.raw.ReportSnapshot(msg.GetTo(), raft.SnapshotFailure)
			}
		}
	}
}

// run sends the queued messages until ctx ends. Raft does not require in-order delivery, but is
// faster with it.
func (p *peer) run(ctx context.Context) {
	conn, err := p.t.r.cfg.Dial(ctx, p.addr)
	if err != nil {
		p.t.r.cfg.Log.Error("connect to manager", slog.String("addr", p.addr), slog.Any("error", err))
		return
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	p.conn.Store(conn)
	defer p.isActive.Store(false)
	_, err = api.NewHealthClient(conn).Check(ctx, &api.HealthCheckRequest{Service: HealthRaft})
	p.isActive.Store(err == nil)
	var calls sync.WaitGroup
	defer calls.Wait()
	calls.Go(func() { p.watch(ctx, conn) })
	unanswered := make(chan struct{}, maxUnanswered)
	slow := time.NewTimer(pipelineDelay)
	defer slow.Stop()
	redial := &redial{conn: conn}
	for {
		var msg *raftpb.Message
		select {
		case msg = <-p.queue:
		case <-ctx.Done():
			return
		}
		if msg.GetType() == raftpb.MsgSnap {
			// Send it concurrently: it is slow, and heartbeats must not wait.
			calls.Go(func() { p.deliver(ctx, conn, msg) })
			continue
		}
		select {
		case unanswered <- struct{}{}:
		case <-ctx.Done():
			return
		}
		answered := make(chan struct{})
		calls.Go(func() {
			defer close(answered)
			if p.deliver(ctx, conn, msg) {
				redial.works()
			} else {
				redial.try()
			}
			<-unanswered
		})
		slow.Reset(pipelineDelay)
		select {
		case <-answered:
		case <-slow.C:
		}
	}
}

// redial retries a failing connection promptly, with a rate limit.
type redial struct {
	conn *grpc.ClientConn

	mu    sync.Mutex
	since time.Time // when it began to fail; zero while it works
	last  time.Time // when it was tried
}

func (r *redial) works() {
	r.mu.Lock()
	r.since = time.Time{}
	r.mu.Unlock()
}

func (r *redial) try() {
	r.mu.Lock()
	now := time.Now()
	if r.since.IsZero() {
		r.since = now
	}
	again := now.Sub(r.last) > max(redialAfter, now.Sub(r.since)/redialPart)
	if again {
		r.last = now
	}
	r.mu.Unlock()
	if again {
		r.conn.ResetConnectBackoff()
	}
}

// deliver sends one message, reports failures and snapshot results to the owner, and returns whether it succeeded.
func (p *peer) deliver(ctx context.Context, conn *grpc.ClientConn, msg *raftpb.Message) bool {
	call := p.t.r.introduce(ctx)
	began := time.Now()
	err := sendMessage(call, api.NewRaftClient(conn), msg)
	p.isActive.Store(err == nil)
	if err == nil || wire.SaysRemoved(err) {
		p.t.r.revoked.Store(err != nil)
	}
	if err == nil {
		if msg.GetType() == raftpb.MsgHeartbeat {
			p.trips.add(time.Since(began))
		}
		if msg.GetType() == raftpb.MsgSnap {
			p.post(ctx, func(m *member) { m.raw.ReportSnapshot(p.id, raft.SnapshotFinish) })
		}
		return true
	}
	if ctx.Err() != nil {
		return false
	}
	p.t.r.cfg.Log.Debug("send raft message", slog.String("raft_id", fmt.Sprintf("%x", p.id)), slog.Any("error", err))
	removed := status.Code(err) == codes.NotFound && status.Convert(err).Message() == ErrRemoved.Error()
	p.post(ctx, func(m *member) {
		m.removed = m.removed || removed
		m.raw.ReportUnreachable(p.id)
		if msg.GetType() == raftpb.MsgSnap {
			m.raw.ReportSnapshot(p.id, raft.SnapshotFailure)
		}
	})
	return false
}

func (p *peer) post(ctx context.Context, f func(*member)) {
	select {
	case p.t.r.calls <- f:
	case <-ctx.Done():
	}
}

// sendMessage makes one call for one message, as SwarmKit's members do.
func sendMessage(ctx context.Context, client api.RaftClient, msg *raftpb.Message) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watchdog := time.AfterFunc(sendWatchdog, cancel)
	defer watchdog.Stop()
	stream, err := client.StreamRaftMessage(ctx)
	if err == nil {
		for _, part := range split(msg) {
			err = stream.Send(&api.StreamRaftMessageRequest{Message: part})
			if err != nil {
				break // CloseAndRecv returns the cause
			}
			watchdog.Reset(sendWatchdog)
		}
		_, err = stream.CloseAndRecv()
	}
	if status.Code(err) == codes.Unimplemented {
		_, err = client.ProcessRaftMessage(ctx, &api.ProcessRaftMessageRequest{Message: msg})
	}
	return err
}

// split splits a snapshot into messages of at most maxMessage bytes. Each repeats all fields except the data.
func split(msg *raftpb.Message) []*raftpb.Message {
	size := proto.Size(&api.StreamRaftMessageRequest{Message: msg})
	if msg.GetType() != raftpb.MsgSnap || size <= maxMessage {
		return []*raftpb.Message{msg}
	}
	data := msg.GetSnapshot().GetData()
	piece := maxMessage - (size - len(data))
	var parts []*raftpb.Message
	for len(data) > 0 {
		n := min(piece, len(data))
		parts = append(parts, withSnapshot(msg, &raftpb.Snapshot{
			Metadata: msg.GetSnapshot().GetMetadata(),
			Data:     data[:n],
		}))
		data = data[n:]
	}
	return parts
}

// withSnapshot returns a copy of a snapshot message with another snapshot in it.
func withSnapshot(msg *raftpb.Message, s *raftpb.Snapshot) *raftpb.Message {
	return &raftpb.Message{
		Type: msg.Type, To: msg.To, From: msg.From, Term: msg.Term, LogTerm: msg.LogTerm, Index: msg.Index,
		Commit: msg.Commit, Reject: msg.Reject, RejectHint: msg.RejectHint, Context: msg.Context, Snapshot: s,
	}
}
