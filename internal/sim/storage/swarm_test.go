package storage

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/slotvolumes"
	"github.com/skep-dev/skep/internal/control/manager"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/statebackup"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// swarm is a leader over a state in memory, with three simulated nodes. It lives in a synctest bubble.
type swarm struct {
	*testing.T

	state        *replica.Memory
	ops          *ops.Ops
	volumes      *slotvolumes.Server
	cancel, stop func()
	// mu guards the hosts and the oracle against the goroutine of the agents. The user holds it unless it waits.
	mu     sync.Mutex
	hosts  []*host
	oracle *oracle
	// seeded is set if the image has files at the paths of its volumes, so that a new volume is not empty.
	seeded bool
	serial int
	// sealed are the copies of the standbys, by ID.
	sealed map[string]sealedCopy
	// installed has the IDs of the transfers that have switched.
	installed map[string]bool
	// restored is set once the state has been replaced by a backup.
	restored bool
	// jumped is how far the wall clock is ahead, and targetFails is set while no backup can be stored.
	jumped      time.Duration
	targetFails bool
}

// startSwarm starts a swarm that runs until the test ends.
func startSwarm(t *testing.T) *swarm {
	t.Helper()
	s := &swarm{T: t, sealed: map[string]sealedCopy{}, installed: map[string]bool{}}
	var objects []model.Object
	for _, name := range []string{"n1", "n2", "n3"} {
		s.hosts = append(s.hosts, &host{name: name, id: name, disks: map[string]*disk{}, containers: map[string]*container{}})
		objects = append(objects, s.hosts[len(s.hosts)-1].node())
	}
	s.oracle, s.state = newOracle(s), fixture.NewState(t, objects...)
	if err := s.write(func(tx *store.Tx) error {
		return backups.PutTarget(tx, rand.Reader, &skepv1.BackupTarget{Name: "nas", Location: "/nas"})
	}); err != nil {
		t.Fatal(err)
	}
	s.lead()
	t.Cleanup(func() { s.stop() })
	return s
}

// lead begins a term, and new sessions of all nodes.
func (s *swarm) lead() {
	s.ops = ops.New(ops.Config{State: s.state, Membership: fixture.Members{}, Random: rand.Reader})
	s.volumes = slotvolumes.New(s.state, rand.Reader, nil)
	m := manager.New(manager.Config{State: s.state, NodeID: "m", Bootstrap: &manager.Bootstrap{
		ClusterID: "c", RootCA: new(api.RootCA), Availability: api.NodeSpec_DRAIN,
	}})
	ctx, cancel := context.WithCancel(s.Context())
	s.cancel = cancel
	var group sync.WaitGroup
	group.Go(func() {
		if err := m.RunTerm(ctx); !errors.Is(err, context.Canceled) {
			s.Errorf("the term ended with %v", err)
		}
	})
	for _, h := range s.hosts {
		h.reportAt = time.Now().Add(reportDelay)
	}
	group.Go(func() { s.runAgents(ctx) })
	s.stop = func() { cancel(); group.Wait() }
	synctest.Wait()
}

// restoreState replaces the state by an earlier one, as `skep restore` does.
func (s *swarm) restoreState(saved *store.Snapshot) {
	s.stop()
	state := proto.CloneOf(&api.Snapshot{Store: store.Encode(saved)})
	if err := errors.Join(statebackup.RecordVolumes(state, saved.Index(), rand.Reader, time.Now()),
		statebackup.ForgetTransfers(state, saved.Index(), rand.Reader, time.Now())); err != nil {
		s.Fatal(err)
	}
	s.state, s.restored = replica.NewMemory(store.Decode(state.GetStore(), saved.Index())), true
	for _, h := range s.hosts {
		s.setNode(h, func(*api.Node) {})
		if h.id != h.name && saved.Node(h.name) != nil { // the state has its former identity
			s.setNode(&host{id: h.name, name: h.name, cut: true}, func(*api.Node) {})
		}
	}
	s.lead()
}

func (s *swarm) write(change func(*store.Tx) error) error {
	_, err := s.state.Update(s.Context(), change)
	return err
}

// setNode stores a host's node with the host's state.
func (s *swarm) setNode(h *host, edit func(*api.Node)) {
	s.Helper()
	if err := s.write(func(tx *store.Tx) error {
		old := tx.Snapshot().Node(h.id)
		if old == nil {
			return tx.Create(h.node())
		}
		n := model.Clone(old)
		n.Status = h.node().GetStatus()
		edit(n)
		return tx.Update(n)
	}); err != nil {
		s.Fatal(err)
	}
}

func (s *swarm) next() int {
	s.serial++
	return s.serial
}
