package node

import (
	"context"
	"net"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/insight"
	"github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/swarmlogs"
	"github.com/skep-dev/skep/internal/edge/ui"
	"github.com/skep-dev/skep/internal/platform/devdir"
)

// uiConfig returns the configuration of the web UI, which reads this node's own copy of the state.
func (s *membership) uiConfig() *ui.Config {
	observed := &observationCache{membership: s}
	return &ui.Config{
		Follow: s.Follow, Version: s.cfg.Version,
		Explain: func(state *store.Snapshot, target string) (*skepv1.ExplainResponse, error) {
			return insight.Explain(state, target, observed.get())
		},
		Leader: func() string {
			role, err := s.role()
			if err != nil {
				return ""
			}
			id, _, _ := role.replica.Leader()
			return id
		},
		Lost: func() (since time.Time, silent []string) {
			role, err := s.role()
			if err != nil {
				return time.Time{}, nil
			}
			for _, m := range role.replica.Members() {
				if m.GetStatus().GetReachability() != api.RaftMemberStatus_REACHABLE {
					silent = append(silent, m.GetNodeId())
				}
			}
			return role.replica.Lost(), silent
		},
		Seen: scope.View, Observed: observed.get,
		Load: func(ctx context.Context, whole *store.Snapshot, q load.Query) (*skepv1.LoadResponse, error) {
			return load.Ask(ctx, whole, q, s.Reach)
		},
		History: func(ctx context.Context, whole *store.Snapshot, q load.HistoryQuery) (*skepv1.UsageHistory, error) {
			return load.History(ctx, whole, q, s.Reach)
		},
		Lines:       swarmlogs.New(s).Serve,
		LoadCompose: compose.Sandbox{Program: s.cfg.Executable}.Load,
		Overview: func(ctx context.Context, state *store.Snapshot) *skepv1.OverviewResponse {
			return insight.Overview(ctx, state, seenMembers{s, state}, observed.get())
		},
	}
}

// linkHost returns the host that access links name instead of this node's address, or "". A link with the address of a
// `skep dev` node would send the browser's packets to the host's gateway; localhost works inside the node.
func (c *Config) linkHost() string {
	host, _, _ := net.SplitHostPort(c.UIAddr) // the configuration was checked
	servesLoopback := host == "" || net.ParseIP(host).IsUnspecified() || net.ParseIP(host).IsLoopback()
	if servesLoopback && devdir.InNode(c.DataRoot) {
		return "localhost"
	}
	return ""
}

// seenMembers lists the managers with reachability derived from node status, because a follower learns
// about the other managers only through the replicated state.
type seenMembers struct {
	membership *membership
	state      *store.Snapshot
}

// Members implements ops.Membership.
func (m seenMembers) Members() []*api.RaftMember { return m.list((*replica.Replica).Members) }

// Voters implements ops.Membership.
func (m seenMembers) Voters() []*api.RaftMember { return m.list((*replica.Replica).Voters) }

func (m seenMembers) list(from func(*replica.Replica) []*api.RaftMember) []*api.RaftMember {
	role, err := m.membership.role()
	if err != nil {
		return nil
	}
	list := from(role.replica)
	if leading, _ := role.replica.Leading(); leading {
		return list
	}
	return reachableByState(list, m.state)
}

// reachableByState corrects a follower's view of the members from their node status. A follower sends only to the
// leader, so what it knows of any other member dates from their last contact, such as when that member was the leader.
func reachableByState(list []*api.RaftMember, state *store.Snapshot) []*api.RaftMember {
	for _, member := range list {
		switch {
		case state.Node(member.GetNodeId()).GetStatus().GetState() == api.NodeStatus_READY:
			member.Status.Reachability = api.RaftMemberStatus_REACHABLE
		case !member.GetStatus().GetLeader():
			member.Status.Reachability = api.RaftMemberStatus_UNREACHABLE
		}
	}
	return list
}

// observationsEvery is how often the web UI of a manager asks the leader for its observations, and how long it waits.
const observationsEvery = time.Second

// observationCache holds the leader's observations for all web UI clients.
type observationCache struct {
	membership *membership

	mu    sync.Mutex
	asked time.Time
	last  *skepv1.Observations
}

// get returns recent observations; nil without a leader that has them.
func (c *observationCache) get() *skepv1.Observations {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.asked) >= observationsEvery {
		c.last = c.ask()
		c.asked = time.Now()
	}
	if c.last == nil {
		return nil
	}
	current := proto.CloneOf(c.last)
	current.Now = timestamppb.New(c.last.GetNow().AsTime().Add(time.Since(c.asked)))
	return current
}

func (c *observationCache) ask() *skepv1.Observations {
	role, err := c.membership.role()
	if err != nil {
		return nil
	}
	if _, _, led := role.replica.Leader(); !led {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), observationsEvery) //nolint:forbidigo // bounded, and shared by all requests
	defer cancel()
	observed, err := skepv1.NewInsightClient(role.route()).Observe(ctx, new(skepv1.ObserveRequest))
	if err != nil {
		return nil // the leader is just changing
	}
	return observed
}
