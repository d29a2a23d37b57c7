package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/manager"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/network/netmap"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/node/address"
	"github.com/skep-dev/skep/internal/node/discovery"
	"github.com/skep-dev/skep/internal/node/recovery"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/enroll"
	"github.com/skep-dev/skep/internal/platform/keystore"
	"github.com/skep-dev/skep/internal/platform/raftstore"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/worker/agent"
	"github.com/skep-dev/skep/internal/worker/gossip"
	"github.com/skep-dev/skep/internal/worker/hostfs"
	"github.com/skep-dev/skep/internal/worker/logarchive"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// member is this node's participation in one swarm, from when it joins or starts until it leaves or stops.
type member struct {
	cfg   *Config
	dir   string // <data root>/swarm
	saved address.Saved
	keys  *keystore.Store
	creds *wire.Credentials
	// remotes are the managers listed by the last session message, plus addresses learned elsewhere.
	remotes *discovery.Managers
	renewer *enroll.Renewer
	agent   *agent.Agent
	peers   *directPeers
	// taskKeys wraps keys for the agent and the engine.
	taskKeys taskKeys
	// founding is set on the first manager of a new swarm.
	founding   *manager.Bootstrap
	forceNew   bool
	leaderless *leaderless
	// joining is set while the join request is unanswered. Until then, failures are returned to
	// the client and not retried.
	joining atomic.Bool

	// role is signaled when the certificate or the desired role changes.
	role    chan struct{}
	manager atomic.Pointer[managerRole]
	// unknown is signaled when a manager presents a certificate from a root that this node
	// does not know.
	unknown chan struct{}
	// attempts counts attempts to reach a manager since the last session message; lost is
	// signaled when they reach lostAfter.
	attempts atomic.Int32
	lost     chan struct{}
	// joined is closed at the first message of the first session.
	joined     chan struct{}
	joinedOnce sync.Once

	mu sync.Mutex
	// demanded is the role requested by a pending renewal.
	demanded string
	// wanted is the desired role from the last session message; "" before the first.
	wanted string
	// refusal is why this node is not a manager although it was promoted; nil otherwise.
	refusal error
	// fault is the error being retried while starting or running the manager role; nil while
	// the role runs.
	fault error
	// clock is set while clock skew prevents this node from reaching a manager.
	clock error
	// manages is set if this node is a manager, whether or not the role is running.
	manages bool
}

// newMember returns a member for an identity that has already been stored.
func newMember(cfg *Config, dir string, saved address.Saved, keys *keystore.Store, id keystore.Identity) (*member, error) {
	root, err := pki.ParseRoot(id.RootPEM, nil)
	if err != nil {
		return nil, err
	}
	material, err := wire.NewMaterial(root, id.ChainPEM, id.Key)
	if err != nil {
		return nil, err
	}
	m := &member{
		cfg: cfg, dir: dir, saved: saved, keys: keys, creds: &wire.Credentials{Machine: cfg.machine()},
		remotes: discovery.Open(dir, saved.RemoteAddr, cfg.Log), leaderless: new(leaderless),
		role: make(chan struct{}, 1), joined: make(chan struct{}), unknown: make(chan struct{}, 1), lost: make(chan struct{}, 1),
	}
	m.creds.Set(material)
	m.creds.Unknown = func() {
		select {
		case m.unknown <- struct{}{}:
		default:
		}
	}
	m.renewer = enroll.NewRenewer(enroll.Renewer{
		Credentials: m.creds, Save: m.saveIdentity, Return: m.renewExpired, Log: cfg.Log,
		Connect: m.connectCall,
	})
	m.peers = newDirectPeers(m)
	m.taskKeys.Keys = keys
	m.agent = agent.New(agent.Config{
		NodeID: m.creds.NodeID(), Hostname: cfg.Hostname, Dir: filepath.Join(dir, "worker"),
		Engine: cfg.Engine, Connect: m.connectSession, Describe: m.describe, OnSession: m.onSession, Networks: cfg.Networks,
		Attachments: cfg.Attachments, Trust: cfg.trust, Leases: cfg.Leases, Router: cfg.Router, Tunnels: cfg.tunnels,
		SocketDir: filepath.Join(cfg.ExecRoot, "api"), Remount: func(ctx context.Context, socket string) { remount(ctx, cfg, socket) },
		Plugins: cfg.ManagedPlugins, Keys: &m.taskKeys, Clock: cfg.Clock, Log: cfg.Log, Registerer: cfg.Registry,
		CSIDir: filepath.Join(cfg.ExecRoot, "csi"), CSIPlugins: cfg.Plugins, Peers: m.peers.forAgent(),
		Docker:     hostfs.Docker{DataRoot: cfg.DataRoot},
		LogArchive: &logarchive.Archive{Dir: filepath.Join(dir, "worker", "logs"), MaxAge: cfg.LogRetention},
		GitImage:   cfg.GitImage, Revoked: m.revoked, Memory: cfg.Memory,
		ReadableBackups: recovery.WatchReadable(cfg.DataRoot),
	})
	return m, nil
}

// revoked reports whether this node is a manager that the others have removed.
func (m *member) revoked() bool {
	role := m.manager.Load()
	return role != nil && role.replica.Revoked()
}

// run takes part in the swarm until ctx ends; any other end is an error.
func (m *member) run(ctx context.Context) error {
	if m.cfg.Gossip != nil {
		defer m.cfg.Gossip.SetSession(gossip.Session{})
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return m.renewer.Run(ctx) })
	group.Go(func() error { return m.runAgent(ctx) })
	group.Go(func() error { return m.watchAddresses(ctx) })
	group.Go(func() error {
		m.findRoot(ctx)
		return nil
	})
	group.Go(func() error {
		m.findManagers(ctx)
		return nil
	})
	group.Go(func() error {
		m.runRoles(ctx)
		return nil
	})
	group.Go(func() error {
		for {
			select {
			case <-ctx.Done():
				return nil
			case <-m.cfg.AbilitiesChanged:
				m.agent.DescriptionChanged()
			case <-m.cfg.PluginsChanged:
				m.agent.DescriptionChanged()
			case <-m.cfg.Machine.Changed():
				m.agent.DescriptionChanged()
			}
		}
	})
	return group.Wait()
}

// runAgent runs the node's tasks. Nothing else in a member waits for the container runtime.
func (m *member) runAgent(ctx context.Context) error {
	if m.cfg.History != nil {
		m.taskKeys.historyNeedsOld = !m.cfg.History.Unseal(m.taskKeys.TaskKeys)
	}
	if engine, ok := m.cfg.Engine.(runtime.Sealer); ok {
		if err := m.taskKeys.unseal(ctx, engine); err != nil {
			return err
		}
	}
	return m.agent.Run(ctx)
}

// runRoles runs a manager as long as the certificate has the manager role. Failures are
// retried until ctx ends, while the node's tasks keep running.
func (m *member) runRoles(ctx context.Context) {
	t := backoff.NewRetries(m.cfg.Log, "manager")
	for ctx.Err() == nil {
		err := m.runRole(ctx, t)
		if err == nil || ctx.Err() != nil {
			continue
		}
		m.setFault(err)
		again := time.After(t.Failed(err))
		if _, old := errors.AsType[*feature.TooOldError](err); old {
			again = nil // only an upgrade can fix it
		}
		m.waitRole(ctx, again)
	}
}

// runRole runs the certificate's role until the role may have changed.
func (m *member) runRole(ctx context.Context, t *backoff.Retries) error {
	if m.creds.Role() != pki.ManagerRole {
		if err := m.forgetRaft(); err != nil {
			return err
		}
		t.Recovered()
		m.setFault(nil)
		m.setRefusal(nil)
		m.beWorker(ctx)
		return nil
	}
	if !m.mayJoin() {
		if err := m.lostLog(); err != nil {
			return err
		}
		m.cfg.Log.Info("this node has a manager's certificate but no state: waiting for the swarm to confirm its role",
			slog.String("node_id", m.creds.NodeID()))
		m.waitRole(ctx, nil)
		return nil
	}
	if err := m.checkSwarm(ctx); err != nil {
		m.cfg.Log.Error("promotion refused", slog.Any("error", err))
		m.waitRole(ctx, nil)
		return nil
	}
	err := m.runManager(ctx, t)
	if !errors.Is(err, replica.ErrRemoved) || ctx.Err() != nil {
		return err
	}
	m.cfg.Log.Info("this manager was demoted", slog.String("node_id", m.creds.NodeID()))
	if err := m.forgetRaft(); err != nil {
		return err
	}
	// The session ended with the manager; the next session reports this node's desired role.
	m.waitRole(ctx, time.After(joinAgainAfter))
	return nil
}

// lostLog returns an error if this node was a manager, has no raft log, and knows no other
// manager to recover from. The swarm's state is lost, which must not be mistaken for a swarm
// without services.
func (m *member) lostLog() error {
	if len(m.remotes.Others(m.saved.AdvertiseAddr)) > 0 {
		return nil
	}
	if _, err := os.Stat(filepath.Join(m.dir, managedFile)); err != nil {
		return nil //nolint:nilerr // never a manager
	}
	m.setManages(true)
	return model.Errorf(model.NotFound, "the raft log in %s is gone, and with it the state of the swarm that only this manager had: "+
		"put the files back, or run `skep nodes leave --force` and then `skep backup restore`", m.raftDir())
}

// checkSwarm refuses to make this node a manager alongside Docker managers, which promote it
// without a compatibility check. The node continues as a worker.
func (m *member) checkSwarm(ctx context.Context) error {
	var refusal error
	if k, ok := m.remotes.Pick(m.saved.AdvertiseAddr); ok && !m.hasRaft() && m.founding == nil {
		if err := enroll.CheckManager(ctx, m.creds, k.Addr); errors.Is(err, enroll.ErrDocker) {
			refusal = fmt.Errorf("%w. This node continues as a worker; to correct its role, remove it from the swarm and join again", err)
		}
	}
	m.setRefusal(refusal)
	return refusal
}

func (m *member) setRefusal(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.refusal = err
}

// refused returns why this node is not a manager although it has a manager's certificate.
func (m *member) refused() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.refusal
}

// setFault records why the manager role is not running; nil means that it is.
func (m *member) setFault(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = err
}

// faulted returns why the manager role is not running (nil if it is healthy), and whether this
// node is already a manager. If it is not, it is being promoted and acts as a worker
// meanwhile.
func (m *member) faulted() (fault error, manages bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.fault, m.manages
}

func (m *member) setManages(manages bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.manages = manages
}

// isManager reports whether the other managers count this node as a manager. A promoted node
// is not one until it has joined the raft group.
func (m *member) isManager() bool {
	if m.creds.Role() != pki.ManagerRole || m.refused() != nil {
		return false
	}
	if _, manages := m.faulted(); manages {
		return true
	}
	role := m.manager.Load()
	return role != nil && role.isReady() && role.replica.Votes()
}

// awaitsManager reports whether this node has a manager's certificate and state, but has not started that role.
func (m *member) awaitsManager() bool {
	return m.creds.Role() == pki.ManagerRole && m.manager.Load() == nil && m.hasRaft()
}

// joinAgainAfter is how long a manager that was removed from raft waits before it rejoins.
const joinAgainAfter = time.Second

// waitRole returns when the role may have changed, the channel after fires, or ctx ends.
func (m *member) waitRole(ctx context.Context, after <-chan time.Time) {
	select {
	case <-ctx.Done():
	case <-m.role:
	case <-after:
	}
}

// mayJoin reports whether a node with a manager's certificate may run as a manager. Without
// raft state it may have been demoted before it received its new certificate, so it waits
// until a session reports its desired role.
func (m *member) mayJoin() bool {
	if m.hasRaft() || m.founding != nil || m.joining.Load() {
		return true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.wanted == pki.ManagerRole
}

// runManager runs the manager until the certificate's role changes, and then returns nil.
func (m *member) runManager(ctx context.Context, t *backoff.Retries) error {
	if m.hasRaft() {
		m.setManages(true)
	}
	role, err := m.newManagerRole(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- role.run(ctx) }()
	go m.locateManagers(ctx, role.replica)
	m.manager.Store(role)
	m.noteManaged()
	defer m.manager.Store(nil)
	ready := role.replica.Ready()
	var runs <-chan time.Time
	for {
		select {
		case err := <-done:
			m.founded(role)
			return err
		case <-ready:
			ready, runs = nil, time.After(steady)
		case <-runs:
			t.Recovered()
			m.setFault(nil)
			m.founded(role)
		case <-m.role:
			if m.creds.Role() == pki.ManagerRole {
				continue
			}
			cancel()
			if err := <-done; err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, replica.ErrRemoved) {
				m.cfg.Log.Warn("manager role ended", slog.Any("error", err))
			}
			return nil
		}
	}
}

// founded records that a manager has taken part in raft, so that on restart it resumes from its
// state and repeats neither the bootstrap nor force-new-cluster.
func (m *member) founded(role *managerRole) {
	if !role.isReady() {
		return
	}
	if role.replica.Votes() {
		m.setManages(true)
	}
	m.forceNew = false
	if role.replica.View().Node(m.creds.NodeID()) != nil {
		m.founding = nil
	}
}

// forgetRaft deletes the state that only a manager needs: the raft log, its keys and the unlock credential.
func (m *member) forgetRaft() error {
	if err := os.RemoveAll(m.raftDir()); err != nil {
		return fmt.Errorf("delete raft state: %w", err)
	}
	m.founding, m.forceNew = nil, false
	m.setManages(false)
	return errors.Join(forgetCredential(credentialFile(m.dir)), m.keys.ForgetDEKs())
}

func (m *member) raftDir() string { return filepath.Join(m.dir, "raft") }

func (m *member) hasRaft() bool { return raftstore.Exists(m.raftDir()) }

// onSession applies a session message: this node's record, the managers and the root certificate.
func (m *member) onSession(msg *api.SessionMessage) {
	m.attempts.Store(0)
	m.setClock(nil)
	m.joinedOnce.Do(func() { close(m.joined) })
	m.remotes.Replace(msg.GetManagers())
	m.adoptRoot(msg.GetRootCA())
	node := msg.GetNode()
	if node == nil {
		return
	}
	if m.cfg.Gossip != nil {
		m.cfg.Gossip.SetSession(m.gossipSession(msg))
	}
	want := pki.RoleOU(node.GetSpec().GetDesiredRole())
	rotate := node.GetCertificate().GetStatus().GetState() == api.IssuanceStatus_ROTATE
	m.mu.Lock()
	if m.wanted != want {
		m.wanted = want
		m.roleChanged()
	}
	m.mu.Unlock()
	m.requestRenewal(want, want != m.creds.Role() || rotate)
}

// roleChanged wakes runRoles to check the role again.
func (m *member) roleChanged() {
	select {
	case m.role <- struct{}{}:
	default:
	}
}

// describe returns the node's description.
func (m *member) describe(ctx context.Context) (*api.NodeDescription, error) {
	info, err := m.cfg.Engine.Info(ctx)
	if err != nil {
		return nil, err
	}
	labels := map[string]string{}
	var abilities []string
	if m.cfg.Abilities != nil {
		abilities = m.cfg.Abilities()
	}
	for _, l := range slices.Concat(abilities, m.cfg.Machine.Labels(), m.cfg.now().Labels) {
		k, v, _ := strings.Cut(l, "=")
		labels[k] = v
	}
	for _, name := range nodespec.Protections() {
		labels[nodespec.ProtectsLabel+name] = "no"
		if slices.Contains(info.Protections, name) {
			labels[nodespec.ProtectsLabel+name] = "yes"
		}
	}
	if m.saved.DataPathAddr != "" {
		labels[netmap.DataAddrLabel] = m.saved.DataPathAddr
	}
	if labels[netspec.LocalAddrLabel] != "" {
		labels[netspec.AdvertiseAddrLabel] = m.saved.IP()
	}
	if stale := (hostfs.Docker{DataRoot: m.cfg.DataRoot}).Stale(); len(stale) > 0 {
		labels[hostdirs.StaleLabel] = strings.Join(stale, ",")
	}
	announcePorts(labels, ports.ManagerLabel, m.saved.ListenAddr, m.saved.AdvertiseAddr)
	announcePorts(labels, ports.DaemonLabel, m.cfg.UIAddr, m.cfg.MetricsAddr)
	announcePaths(labels, m.cfg.daemonPaths())
	m.cfg.announceIncidents(labels)
	m.peers.announce(labels)
	labels[feature.LevelLabel] = strconv.FormatUint(uint64(cmp.Or(m.cfg.Level, feature.LevelNewest)), 10)
	return agent.Describe(info, m.cfg.Hostname, m.cfg.Version, labels, m.cfg.now().Generic, m.tlsInfo()), nil
}

// steady is how long a component must run before it is considered recovered.
const steady = 2 * time.Second
