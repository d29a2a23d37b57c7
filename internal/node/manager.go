package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/autoscaler"
	"github.com/skep-dev/skep/internal/control/ca"
	"github.com/skep-dev/skep/internal/control/certificates"
	"github.com/skep-dev/skep/internal/control/copier"
	"github.com/skep-dev/skep/internal/control/deployer"
	"github.com/skep-dev/skep/internal/control/deploylogs"
	"github.com/skep-dev/skep/internal/control/deployprogress"
	"github.com/skep-dev/skep/internal/control/dispatcher"
	"github.com/skep-dev/skep/internal/control/eventlog"
	"github.com/skep-dev/skep/internal/control/features"
	"github.com/skep-dev/skep/internal/control/follower"
	"github.com/skep-dev/skep/internal/control/insight"
	"github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/control/logbroker"
	"github.com/skep-dev/skep/internal/control/manager"
	"github.com/skep-dev/skep/internal/control/netencryption"
	"github.com/skep-dev/skep/internal/control/notifier"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/sampler"
	"github.com/skep-dev/skep/internal/control/schedules"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/control/stackrollback"
	"github.com/skep-dev/skep/internal/control/tunnelbroker"
	"github.com/skep-dev/skep/internal/control/volumectl"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/node/address"
	"github.com/skep-dev/skep/internal/node/recovery"
	"github.com/skep-dev/skep/internal/platform/audit"
	"github.com/skep-dev/skep/internal/platform/backupstore"
	"github.com/skep-dev/skep/internal/platform/cfssl"
	"github.com/skep-dev/skep/internal/platform/keystore"
	"github.com/skep-dev/skep/internal/platform/pathtest"
	"github.com/skep-dev/skep/internal/platform/tunnel"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// managerRole is the manager part of a node.
type managerRole struct {
	log     *slog.Logger
	creds   *wire.Credentials
	replica *replica.Replica
	listen  net.Listener
	server  *grpc.Server
	local   *wire.Local
	// prepare begins a term, and reports whether the functions in lead may run.
	prepare func(context.Context) (bool, error)
	lead    []func(context.Context) error
	health  *replica.Health
	keys    *keystore.Store
	// renew asks for a certificate with a new private key.
	renew func(role string)
	// credential is the file holding the credential that this manager presents to be unlocked by its peers.
	credential  string
	backupStore backupstore.Store
	// users follows the swarm's users in this manager's state until ctx ends; nil in tests that have none.
	users          func(ctx context.Context)
	notifier       *notifier.Notifier
	deploymentLogs *deploylogs.Store
	events         *eventlog.Recorder
	leaderless     *leaderless
	// registry holds the metrics of this role.
	registry *prometheus.Registry

	// peers tracks incoming connections.
	peers wire.Conns

	mu    sync.Mutex
	conns map[string]*grpc.ClientConn // to leaders, by address
}

// newManagerRole binds the swarm port and assembles the manager's services.
func (m *member) newManagerRole(ctx context.Context) (*managerRole, error) {
	log := m.cfg.Log
	listen, err := m.cfg.listenReserved(ctx, m.saved.ListenAddr)
	if errors.Is(err, syscall.EADDRNOTAVAIL) {
		err = fmt.Errorf("%w; if this machine's address has changed, start the daemon with --advertise-addr NEW-ADDRESS", err)
	}
	if err != nil {
		return nil, model.Wrap(model.Internal, err, "failed to listen on remote API address")
	}
	m.cfg.setManagerPort(address.Port(m.saved.ListenAddr))
	if m.founding != nil {
		m.founding.HostSubnets = m.cfg.ability(netspec.SubnetsLabel)
	}
	role := &managerRole{
		log: log, creds: m.creds, listen: listen, health: new(replica.Health), keys: m.keys, renew: m.renewer.Force,
		credential: credentialFile(m.dir), backupStore: recovery.DefaultStore(m.cfg.DataRoot),
		registry: prometheus.NewRegistry(), conns: map[string]*grpc.ClientConn{},
	}
	joinAddr := ""
	if !m.hasRaft() && m.founding == nil {
		k, ok := m.remotes.Pick(m.saved.AdvertiseAddr)
		if !ok {
			_ = listen.Close()
			return nil, model.Errorf(model.Unavailable, "cannot join the swarm: no manager is known")
		}
		joinAddr = k.Addr
	}
	role.replica = replica.New(replica.Config{
		NodeID: m.creds.NodeID(), Addr: m.saved.AdvertiseAddr, Dir: m.raftDir(), Keys: m.keys,
		Dial: func(_ context.Context, addr string) (*grpc.ClientConn, error) {
			return wire.Dial(m.creds, addr, pki.ManagerRole)
		},
		Caller: wire.CallerNode, CallerCertificate: wire.CallerCertificate, Log: log, Registerer: role.registry,
		JoinAddr: joinAddr, ForceNewCluster: m.forceNew, Clock: m.cfg.Clock,
		Level: m.cfg.Level, NeedsMigration: m.cfg.needsMigration, Identify: m.identify,
	})
	role.prepare = m.newPreparation(role)
	guard := &wire.Guard{
		Credentials: m.creds, Removed: role.removed, Role: role.roleOf, Conns: &role.peers, Leading: role.leading, Leader: role.leader,
		Refused: m.recordRefusal, Users: scope.AuthorizeRPC(role.replica),
	}
	role.server = wire.NewServer(guard)
	role.local, err = wire.NewLocal(guard)
	if err != nil {
		_ = listen.Close()
		return nil, err
	}
	if m.cfg.server != nil {
		role.users = func(ctx context.Context) {
			m.cfg.server.FollowUsers(ctx, role.replica, address.Host(m.saved.AdvertiseAddr), address.Host(m.saved.ListenAddr))
		}
	}
	role.register(m)
	m.peers.register(role.server)
	return role, nil
}

// register creates the services and registers them with both the network server and the local server.
func (r *managerRole) register(m *member) {
	registerer := r.registry
	plugins := m.cfg.Plugins
	external := &cfssl.Client{Credentials: m.creds}
	authority := ca.New(ca.Config{State: r.replica, Members: r.replica.Members, External: external, Log: r.log, Clock: m.cfg.Clock})
	dispatch := dispatcher.New(dispatcher.Config{
		State: r.replica, Members: r.replica.Members, MembersChanged: r.replica.MembersChanged,
		NodeID: m.creds.NodeID(), Addr: m.saved.IP(), FormerLeader: r.replica.FormerLeader, Caller: wire.CallerNode, Secret: plugins.Secret,
		Withdraw: authority.Withdraw, Log: r.log, Registerer: registerer,
	})
	encryption := netencryption.New(netencryption.Config{
		State: r.replica, NodeID: m.creds.NodeID(), CheckNetworks: dispatch.CheckNetworks, CheckToken: authority.CheckToken,
		TestPath: pathtest.Test.Run, Log: r.log,
	})
	broker := logbroker.New(logbroker.Config{State: r.replica, Caller: wire.CallerNode, Allow: scope.AuthorizeLogs(r.replica), Log: r.log})
	images := copier.New(copier.Config{
		State: r.replica, Caller: wire.CallerNode, Random: rand.Reader, Log: r.log,
		Call: func(ctx context.Context, nodeID string) (io.ReadWriteCloser, error) {
			return tunnel.Open(ctx, r.route(), nodeID, imagecopies.Handler)
		},
	})
	tunnels := tunnelbroker.New(tunnelbroker.Config{State: r.replica, Caller: wire.CallerNode, Log: r.log})
	operations := ops.Config{State: r.replica, Membership: r.replica, External: external, SecretDriver: plugins.CheckSecretDriver}
	status := insight.New(r.replica, r.replica)
	status.Clock, status.RoundTrip, status.Clones = m.cfg.Clock, r.replica.RoundTrip, dispatch.Clones
	var routed func(*api.Task) bool
	if m.cfg.Networks != nil { // otherwise not even this node would report what it has programmed
		routed, status.Lagging = dispatch.Routed, dispatch.Lagging
	}
	registerer.MustRegister(status.Metrics())
	https := certificates.New(certificates.Config{
		State: r.replica, Services: ops.New(operations), AwaitRouters: dispatch.AwaitRouters, Log: r.log, Clock: m.cfg.Clock,
	})
	registerer.MustRegister(https.Metrics())
	jobs := schedules.New(schedules.Config{
		State: r.replica, Members: r.replica.Members, Dial: r.conn, Clock: m.cfg.Clock, Log: r.log, Registerer: registerer,
	})
	r.leaderless = m.leaderless
	r.notifier = notifier.New(notifier.Config{
		State: r.replica, Problems: status.Problems, NodeID: m.creds.NodeID(), Clock: m.cfg.Clock, Log: r.log, Registerer: registerer,
		HasLeader: func() bool { _, _, ok := r.replica.Leader(); return ok },
	})
	r.events = eventlog.New(eventlog.Config{
		State: r.replica, NodeID: m.creds.NodeID(), Problems: status.Problems, Clock: m.cfg.Clock, Log: r.log,
		Leaderless: &r.leaderless.times,
	})
	tags := follower.New(follower.Config{State: r.replica, Registry: m.cfg.Engine, Clock: m.cfg.Clock, Log: r.log, Registerer: registerer})
	peers := ca.NewPeers(ca.PeersConfig{State: r.replica, Members: r.replica.Members, Asked: m.recordAsked, Log: r.log})
	usage := sampler.New(sampler.Config{State: r.replica, Ask: r.askUsage, Registerer: registerer})
	scaler := autoscaler.New(autoscaler.Config{State: r.replica, Rounds: usage.Rounds(), Log: r.log, Registerer: registerer})
	responses := usage.Responses()
	status.Autoscaler, status.Responses = scaler, responses
	progress := new(deployprogress.Board)
	r.deploymentLogs = &deploylogs.Store{NodeID: m.creds.NodeID(), Dir: deploymentLogDir(m.cfg.DataRoot), Reach: r.reach}
	mover, backups := r.newVolumeControllers(m, tunnels, images)
	status.Volumes = r.volumeDialer(tunnels)
	leader := manager.New(manager.Config{
		State: r.replica, Membership: r.replica, NodeID: m.creds.NodeID(), Bootstrap: m.founding, Log: r.log, Registerer: registerer,
		KeysApplied: dispatch.KeysApplied, Clock: m.cfg.Clock, Level: m.cfg.Level,
		Traffic: usage.Traffic, Responses: responses.Of, Routed: routed, RoutedChanged: dispatch.RoutedChanged(),
	})
	for _, s := range []*grpc.Server{r.server, r.local.Server} {
		api.RegisterRaftServer(s, r.replica.RaftServer())
		api.RegisterRaftMembershipServer(s, r.replica.MembershipServer())
		api.RegisterHealthServer(s, r.health)
		api.RegisterCAServer(s, authority)
		api.RegisterNodeCAServer(s, authority)
		api.RegisterDispatcherServer(s, dispatch)
		api.RegisterResourceAllocatorServer(s, dispatch)
		skepv1.RegisterNetworksServer(s, dispatch.Networks())
		skepv1.RegisterPresenceServer(s, dispatch.Presence())
		skepv1.RegisterNodeVolumesServer(s, dispatch.NodeVolumes())
		api.RegisterLogBrokerServer(s, broker)
		api.RegisterLogsServer(s, broker)
		features.Register(s, operations, features.Nodes{
			Network: cmp.Or[wire.Network](m.cfg.Network, wire.TCP{}), UnlockVolumes: mover.Unlock, MeasureAnonymous: status.MeasureAnonymous,
			Call: r.volumeDialer(tunnels).Call, DeploymentLogs: r.deploymentLogs, DeploymentProgress: progress, Routed: routed,
			ConfirmRouters: dispatch.ConfirmRouters,
		})
		skepv1.RegisterTransfersServer(s, mover)
		skepv1.RegisterVolumeBackupsServer(s, backups)
		skepv1.RegisterInsightServer(s, status)
		skepv1.RegisterClocksServer(s, jobs)
		skepv1.RegisterEnrollmentServer(s, authority)
		skepv1.RegisterEncryptionServer(s, encryption)
		skepv1.RegisterUnlockServer(s, peers)
		skepv1.RegisterTunnelsServer(s, tunnels)
		skepv1.RegisterImagesServer(s, images)
		if m.cfg.server != nil {
			skepv1.RegisterTaskAPIServer(s, m.cfg.server.TaskAPI(r.replica, r.leading))
		}
	}
	r.lead = []func(context.Context) error{
		leader.RunTerm, dispatch.Run, authority.Run, broker.Run, tunnels.Run, images.Run, status.Run, https.Run,
		usage.Run, scaler.Run, jobs.Run, r.notifier.Run, tags.Run, stackrollback.Controller{State: r.replica, Log: r.log}.Run,
		volumectl.Controller{State: r.replica, Tunnel: r.reach, Log: r.log}.Run,
		responses.Run, mover.Run, backups.Run, r.events.Run, status.MarkRegressions, encryption.Run,
	}
	if m.cfg.server != nil {
		deployments := deployer.Deployer{
			State: r.replica, Services: m.cfg.server, Logs: r.deploymentLogs, Progress: progress, Observe: status.Observations, Log: r.log,
			Routed: routed,
		}
		r.lead = append(r.lead, deployments.Run)
	}
}

// deploymentLogDir returns the directory of the logs of deployments, which is removed when the node leaves its swarm.
func deploymentLogDir(dataRoot string) string {
	return filepath.Join(dataRoot, "swarm", "deployment-logs")
}

// reach opens a tunnel to a handler of a node.
func (r *managerRole) reach(ctx context.Context, nodeID, handler string) (net.Conn, error) {
	return tunnel.Open(ctx, r.route(), nodeID, handler)
}

// askUsage reads the usage counters of a node.
func (r *managerRole) askUsage(ctx context.Context, nodeID string, q *skepv1.UsageQuery) (*skepv1.UsageAnswer, error) {
	answer := new(skepv1.UsageAnswer)
	return answer, load.Exchange(ctx, r.reach, nodeID, sampler.Handler, q, answer)
}

// run serves until ctx ends, this manager is removed, or something fails.
func (r *managerRole) run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	r.health.Set(replica.HealthRaft, true)
	group.Go(func() error {
		stop := context.AfterFunc(ctx, r.server.Stop)
		defer stop()
		err := r.server.Serve(r.listen)
		if ctx.Err() != nil {
			return nil
		}
		return err
	})
	group.Go(func() error { return r.local.Serve(ctx) })
	group.Go(func() error {
		r.closeRevokedConns(ctx)
		return nil
	})
	group.Go(func() error {
		r.leaveGoneLeaders(ctx)
		return nil
	})
	group.Go(func() error {
		err := r.replica.Run(ctx)
		if err == nil && ctx.Err() == nil {
			err = errors.New("raft ended")
		}
		return err
	})
	group.Go(func() error { return r.followLock(ctx) })
	group.Go(func() error {
		select {
		case <-r.replica.Ready():
			r.events.Follow(ctx)
		case <-ctx.Done():
		}
		return nil
	})
	group.Go(func() error {
		select {
		case <-r.replica.Ready():
			r.deploymentLogs.Run(ctx, r.replica, r.log)
		case <-ctx.Done():
		}
		return nil
	})
	group.Go(func() error {
		r.notifier.WatchLeader(ctx, &r.leaderless.announced)
		return nil
	})
	group.Go(func() error {
		r.observeLeader(ctx)
		return nil
	})
	group.Go(func() error {
		if r.users != nil {
			r.users(ctx)
		}
		return nil
	})
	group.Go(func() error {
		r.followPeers(ctx)
		return nil
	})
	group.Go(func() error {
		err := r.replica.RunTerms(ctx, r.runTerm)
		if ctx.Err() != nil {
			return nil //nolint:nilerr // asked to stop
		}
		return err
	})
	err := group.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.conns {
		_ = c.Close()
	}
	return err
}

// followLock keeps this manager's key file sealed according to the swarm's autolock setting.
func (r *managerRole) followLock(ctx context.Context) error {
	select {
	case <-r.replica.Ready():
	case <-ctx.Done():
		return nil
	}
	r.protectBackups(nil)
	var seen *api.Cluster
	for at := r.replica.Follow(); ; {
		if c := at.Snapshot().Cluster(); c != nil && c != seen {
			seen = c
			was, kek := r.keys.Locks(), r.keys.KEK()
			locked, err := r.keys.Follow(pki.ManagersKEK(c), c.GetMeta().GetVersion().GetIndex())
			if err != nil {
				r.log.Error("cannot lock or unlock this manager's key file to match the swarm's settings", slog.Any("error", err))
			} else if now := r.keys.Locks(); now != was {
				r.log.Info("the autolock state of this manager changed", slog.Bool("autolock", now))
			}
			if locked {
				r.renew(pki.ManagerRole) // the private key was stored unencrypted
			}
			r.protectBackups(kek)
		}
		if _, _, err := at.Next(ctx); err != nil {
			return nil //nolint:nilerr // asked to stop
		}
	}
}

// leadPause is the retry delay of a leader that temporarily cannot write.
const leadPause = 200 * time.Millisecond

// runTerm runs the leader's components for one term. If they fail because raft rejects writes, as
// during a leadership transfer, they are restarted as long as this manager is still the leader.
func (r *managerRole) runTerm(ctx context.Context) error {
	for {
		err := r.runLeader(ctx)
		if ctx.Err() != nil || model.KindOf(err) != model.Unavailable {
			return err
		}
		r.log.Warn("the leader cannot write at the moment, trying again", slog.Any("error", err))
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(leadPause):
		}
	}
}

// runLeader runs the leader's components until one fails, unless this manager leaves the leadership to an older one.
func (r *managerRole) runLeader(ctx context.Context) error {
	if mayLead, err := r.prepare(ctx); !mayLead {
		return err
	}
	r.log.Info("this manager leads", slog.String("node_id", r.creds.NodeID()))
	group, work := errgroup.WithContext(ctx)
	for _, f := range r.lead {
		group.Go(func() error { return f(work) })
	}
	return group.Wait()
}

// recordRefusal audits an unauthorized call on the swarm port.
func (m *member) recordRefusal(caller wire.Identity, method string, err error) {
	if m.cfg.audit == nil {
		return
	}
	who := "anonymous"
	if caller.NodeID != "" {
		who = fmt.Sprintf("node %s of %s (%s)", caller.NodeID, caller.ClusterID, strings.Join(caller.OUs, ", "))
	}
	m.cfg.audit.Add(audit.Record{
		Who: who, From: caller.Addr, What: method, Outcome: audit.Refused, Reason: status.Convert(err).Message(),
	})
}

// isReady reports whether the manager takes part in raft.
func (r *managerRole) isReady() bool {
	select {
	case <-r.replica.Ready():
		return true
	default:
		return false
	}
}

func (r *managerRole) leading() bool {
	leading, _ := r.replica.Leading()
	return leading
}

// removed reports whether a node's certificate is revoked.
func (r *managerRole) removed(nodeID string) bool {
	_, ok := r.replica.View().Cluster().GetBlacklistedCertificates()[nodeID]
	return ok
}

// roleOf returns a node's role in the swarm's state; empty for an unknown node.
func (r *managerRole) roleOf(nodeID string) string {
	n := r.replica.View().Node(nodeID)
	if n == nil {
		return ""
	}
	return pki.RoleOU(n.GetRole())
}

// closeRevokedConns closes the connections of nodes as they are removed or demoted.
func (r *managerRole) closeRevokedConns(ctx context.Context) {
	for at := r.replica.Follow(); ; {
		events, reset, err := at.Next(ctx)
		if err != nil {
			return
		}
		if !reset && !slices.ContainsFunc(events, voids) {
			continue
		}
		n := r.peers.CloseIf(func(peer wire.Identity) bool {
			return r.removed(peer.NodeID) || peer.Is(pki.ManagerRole) && r.roleOf(peer.NodeID) == pki.WorkerRole
		})
		if n > 0 {
			r.log.Info("closed connections of removed or demoted nodes", slog.Int("connections", n))
		}
	}
}

// voids reports whether a change may have revoked a certificate.
func voids(e model.Event) bool {
	switch was := e.Old.(type) {
	case *api.Cluster:
		now, ok := e.New.(*api.Cluster)
		return ok && len(now.GetBlacklistedCertificates()) != len(was.GetBlacklistedCertificates())
	case *api.Node:
		now, ok := e.New.(*api.Node)
		return !ok || now == nil || now.GetRole() != was.GetRole()
	default:
		return false
	}
}

// protectBackups seals this node's backup key with the current unlock key, following the autolock setting. was is the
// previous key-encryption key.
func (r *managerRole) protectBackups(was []byte) {
	if err := recovery.ProtectKey(r.backupStore, was, r.keys.KEK()); err != nil {
		r.log.Warn("the key for pre-upgrade backups is still sealed with a previous unlock key", slog.Any("error", err))
	}
}
