package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/e2e/testimage"
	"github.com/skep-dev/skep/internal/control/ca"
	"github.com/skep-dev/skep/internal/control/dispatcher"
	"github.com/skep-dev/skep/internal/control/eventlog"
	"github.com/skep-dev/skep/internal/control/manager"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/cfssl"
	"github.com/skep-dev/skep/internal/platform/memory"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// scaleManager is a manager as package node assembles it, without an agent and the HTTP API.
type scaleManager struct {
	dir      string
	swarm    scaleSwarm
	creds    *wire.Credentials
	replica  *replica.Replica
	registry *prometheus.Registry
	control  *ops.Ops
	reports  *reports
	changes  int // written by change
	listen   net.Listener
	profile  string // file for profiles; may be empty
}

// runScaleManager is the process that scale starts. It answers commands on standard input with lines of JSON until
// that is closed.
func runScaleManager(ctx context.Context, dir, profile string) error {
	m := &scaleManager{dir: dir, profile: profile, registry: prometheus.NewRegistry()}
	if err := m.read(); err != nil {
		return err
	}
	var config net.ListenConfig
	var err error
	m.listen, err = config.Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	m.run(ctx, group)
	group.Go(func() error {
		defer cancel()
		return m.serve(ctx)
	})
	err = group.Wait()
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// read loads the state that the parent wrote.
func (m *scaleManager) read() error {
	data, err := os.ReadFile(filepath.Join(m.dir, "swarm.json"))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(data, &m.swarm); err != nil {
		return err
	}
	root, err := pki.ParseRoot(m.swarm.Root, m.swarm.Key)
	if err != nil {
		return err
	}
	key, err := pki.ParseKey(m.swarm.Own)
	if err != nil {
		return err
	}
	material, err := wire.NewMaterial(root, m.swarm.Chain, key)
	if err != nil {
		return err
	}
	m.creds = new(wire.Credentials)
	m.creds.Set(material)
	return nil
}

// run starts the parts of the manager.
func (m *scaleManager) run(ctx context.Context, group *errgroup.Group) {
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})) // avoids a warning for each node
	m.replica = replica.New(replica.Config{
		NodeID: m.swarm.ManagerID, Addr: m.listen.Addr().String(), Dir: filepath.Join(m.dir, "raft"),
		Keys: replica.StaticKey(strings.Repeat("k", 32)),
		Dial: func(_ context.Context, addr string) (*grpc.ClientConn, error) {
			return wire.Dial(m.creds, addr, pki.ManagerRole)
		},
		Caller: wire.CallerNode, Log: log, Registerer: m.registry,
	})
	m.control = ops.New(ops.Config{State: m.replica, Membership: m.replica})
	dispatch := dispatcher.New(dispatcher.Config{
		State: m.replica, Members: m.replica.Members, MembersChanged: m.replica.MembersChanged,
		NodeID: m.swarm.ManagerID, Caller: wire.CallerNode, Log: log, Registerer: m.registry,
	})
	authority := ca.New(ca.Config{State: m.replica, External: &cfssl.Client{Credentials: m.creds}, Log: log})
	leader := manager.New(manager.Config{
		State: m.replica, Membership: m.replica, NodeID: m.swarm.ManagerID, Log: log, Registerer: m.registry,
		Bootstrap: &manager.Bootstrap{
			ClusterID: m.swarm.ClusterID, RootCA: &api.RootCA{CaCert: m.swarm.Root, CaKey: m.swarm.Key, JoinTokens: new(api.JoinTokens)},
		},
	})
	server := wire.NewServer(&wire.Guard{
		Credentials: m.creds,
		Removed:     func(string) bool { return false },
		Leading:     func() bool { return true },
		Leader:      func(context.Context) (grpc.ClientConnInterface, error) { return nil, model.ErrNoLeader },
	})
	api.RegisterDispatcherServer(server, dispatch)
	api.RegisterNodeCAServer(server, authority)
	api.RegisterRaftServer(server, m.replica.RaftServer())
	m.reports = newReports(dispatch)
	group.Go(func() error { memory.Spare(ctx); return nil })
	skepv1.RegisterNetworksServer(server, m.reports)
	group.Go(func() error { return m.replica.Run(ctx) })
	events := eventlog.New(eventlog.Config{State: m.replica, NodeID: m.swarm.ManagerID, Log: log})
	group.Go(func() error { events.Follow(ctx); return nil })
	controllers := append(m.otherControllers(dispatch, events, log), leader.RunTerm, dispatch.Run, authority.Run)
	group.Go(func() error {
		return m.replica.RunTerms(ctx, func(ctx context.Context) error {
			term, ctx := errgroup.WithContext(ctx)
			for _, run := range controllers {
				term.Go(func() error { return run(ctx) })
			}
			return term.Wait()
		})
	})
	group.Go(func() error {
		stop := context.AfterFunc(ctx, server.Stop)
		defer stop()
		if err := server.Serve(m.listen); ctx.Err() == nil {
			return err
		}
		return nil
	})
}

// serve creates the nodes and answers the parent's commands.
func (m *scaleManager) serve(ctx context.Context) error {
	if err := m.admit(ctx); err != nil {
		return fmt.Errorf("admit nodes: %w", err)
	}
	out := json.NewEncoder(os.Stdout)
	if err := out.Encode(m.listen.Addr().String()); err != nil {
		return err
	}
	in := bufio.NewScanner(os.Stdin)
	if !in.Scan() {
		return nil
	}
	end, err := startProfile(m.profile) // of the measured interval
	if err != nil {
		return err
	}
	defer end()
	for more := true; more; more = in.Scan() {
		var s any
		var err error
		command, number, _ := strings.Cut(in.Text(), " ")
		switch command {
		case "rotate":
			s, err = m.rotate(ctx)
		case "spread":
			s, err = m.spread(ctx)
		case "change":
			s, err = m.change(ctx)
		default:
			var tasks int
			tasks, err = strconv.Atoi(number)
			if err == nil {
				s, err = m.load(ctx, tasks)
			}
		}
		if err != nil {
			return fmt.Errorf("%s: %w", in.Text(), err)
		}
		if err := out.Encode(s); err != nil {
			return err
		}
	}
	return nil
}

// admit writes the nodes, as the CA would have when they joined, and the manager's description, as its agent would have.
func (m *scaleManager) admit(ctx context.Context) error {
	cursor := m.replica.Follow()
	for cursor.Snapshot().Node(m.swarm.ManagerID) == nil {
		if _, _, err := cursor.Next(ctx); err != nil {
			return err
		}
	}
	if _, err := m.replica.Update(ctx, func(tx *store.Tx) error {
		self := model.Clone(tx.Snapshot().Node(m.swarm.ManagerID))
		self.Description = &api.NodeDescription{
			Hostname: "manager",
			Engine:   &api.EngineDescription{Labels: map[string]string{feature.LevelLabel: fmt.Sprint(uint32(feature.LevelNewest))}},
		}
		return tx.Update(self)
	}); err != nil {
		return err
	}
	for ids := range slices.Chunk(m.swarm.NodeIDs, 200) {
		_, err := m.replica.Update(ctx, func(tx *store.Tx) error {
			for _, id := range ids {
				if err := tx.Create(&api.Node{
					Id:   id,
					Spec: &api.NodeSpec{Membership: api.NodeSpec_ACCEPTED},
					Certificate: &api.Certificate{
						Cn: id, Status: &api.IssuanceStatus{State: api.IssuanceStatus_ISSUED},
					},
				}); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// load creates services with that many tasks and waits until all run.
func (m *scaleManager) load(ctx context.Context, tasks int) (*scaled, error) {
	s := &scaled{Tasks: tasks}
	var err error
	s.Before, err = residentMB(os.Getpid())
	if err != nil {
		return nil, err
	}
	cursor := m.replica.Follow()
	cpu, deciding, collecting, begin := cpuSeconds(), m.decidingSeconds(), collectingSeconds(), time.Now()
	for i := 0; tasks > 0; i++ {
		replicas := min(tasks, scaleReplicas)
		if _, err := m.control.CreateService(ctx, &api.CreateServiceRequest{Spec: scaleService(i, replicas)}); err != nil {
			return nil, err
		}
		tasks -= replicas
	}
	assigned, running := 0, 0
	for running < s.Tasks {
		events, _, err := cursor.Next(ctx)
		if err != nil {
			return nil, err
		}
		for _, e := range events {
			now, _ := e.New.(*api.Task)
			old, _ := e.Old.(*api.Task)
			before, after := old.GetStatus().GetState(), now.GetStatus().GetState()
			if before < api.TaskState_ASSIGNED && after >= api.TaskState_ASSIGNED {
				assigned++
			}
			if before < api.TaskState_RUNNING && after == api.TaskState_RUNNING {
				running++
			}
		}
		if assigned >= s.Tasks && s.Assigned == 0 {
			s.Assigned = time.Since(begin).Seconds()
			s.Deciding = m.decidingSeconds() - deciding
		}
	}
	if assigned > s.Tasks {
		return nil, fmt.Errorf("%d placements for %d tasks: nodes were lost", assigned, s.Tasks)
	}
	s.Running, s.CPU, s.Collecting = time.Since(begin).Seconds(), cpuSeconds()-cpu, collectingSeconds()-collecting
	s.Resident, err = residentMB(os.Getpid())
	if err != nil {
		return nil, err
	}
	s.Most, err = statusMB(os.Getpid(), "VmHWM")
	if err != nil || m.profile == "" {
		return s, err
	}
	heap, err := os.Create(m.profile + ".heap")
	if err != nil {
		return nil, err
	}
	runtime.GC()
	return s, errors.Join(pprof.WriteHeapProfile(heap), heap.Close())
}

func scaleService(i, replicas int) *api.ServiceSpec {
	return &api.ServiceSpec{
		Annotations: &api.Annotations{Name: fmt.Sprint("scale", i)},
		Task: &api.TaskSpec{
			Runtime:   &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: testimage.V1}},
			Resources: &api.ResourceRequirements{Reservations: &api.Resources{NanoCpus: 1e7, MemoryBytes: 4 << 20}},
		},
		Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: uint64(replicas)}},
	}
}

// decidingSeconds returns the time that the scheduler has spent on decisions.
func (m *scaleManager) decidingSeconds() float64 {
	families, err := m.registry.Gather()
	if err != nil {
		return 0
	}
	for _, f := range families {
		if f.GetName() != "skep_manager_deciding_seconds" {
			continue
		}
		for _, metric := range f.GetMetric() {
			for _, l := range metric.GetLabel() {
				if l.GetValue() == "placement" {
					return metric.GetHistogram().GetSampleSum()
				}
			}
		}
	}
	return 0
}
