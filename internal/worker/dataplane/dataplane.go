// Package dataplane provides networking for a node's containers: a namespace each, overlay networks with DNS and
// load balancing, a local bridge for egress, and ports published on the host and through the routing mesh. See
// docs/understand/networks.md.
//
// Updates from the managers define the desired state (core/network/netplan), the kernel is reconciled with it, and two
// small files record the leases. One mutex guards all state, including that of the subpackages; every method is safe for
// concurrent use and may be repeated. Only Skep's own namespaces, links and nftables tables are modified, and the rules
// of other firewalls only after `skep net allow`.
//
// This package owns the order of operations (apply, converge), per-container state (leases, sandbox, change) and the
// overlay networks (overlays, vip, connections). Its subpackages do not depend on it:
//
//   - kernel: namespaces, links, forwarding, connection tracking, and the Report of differences
//   - kernel/kerneltest: scratch namespaces for the tests of these packages
//   - nft: rule tables as data; testdata/rules shows each as nft prints it
//   - local: the host's local bridge and the ports that containers publish on the host
//   - localnet: user-defined bridge, macvlan and ipvlan networks, and their addresses
//   - mesh: ports published across the swarm
//   - dns: the records for the keeper, which answers containers' DNS queries
//   - policy: enforces network policies: closed networks and egress limits
//   - fastpath: lets most packets bypass those rules
//   - encrypt: one interface, and a package for each encryption method
//   - probe: test packets between nodes
//   - statefile: the JSON files that hold leases and networks
//   - firewall: the host's other firewalls.
package dataplane

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/worker/dataplane/dns"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt"
	"github.com/skep-dev/skep/internal/worker/dataplane/firewall"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/local"
	"github.com/skep-dev/skep/internal/worker/dataplane/localnet"
	"github.com/skep-dev/skep/internal/worker/dataplane/mesh"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
	"github.com/skep-dev/skep/internal/worker/dataplane/policy"
	"github.com/skep-dev/skep/internal/worker/dataplane/probe"
	"github.com/skep-dev/skep/internal/worker/dataplane/statefile"
	"github.com/skep-dev/skep/internal/worker/keeper"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// leasesFile is the name of the file that holds the state.
const leasesFile = "leases.json"

// checkEvery is how often the kernel is compared with the desired state.
const checkEvery = 10 * time.Second

// Config says where a Dataplane works. Dir, ExecDir and Log are required.
type Config struct {
	// Dir keeps the leases, ExecDir the mounts of the namespaces.
	Dir, ExecDir string
	// Bridge is the name of the bridge; empty derives one from Dir.
	Bridge string
	// Address is the bridge's address and prefix; zero chooses a free private network.
	Address netip.Prefix
	// Settings apply until Configure is called.
	Settings Settings
	Log      *slog.Logger
	// Registerer registers the metrics; nil leaves them unregistered.
	Registerer prometheus.Registerer
	// Keeper answers containers' DNS queries, even while this process is down. If nil, they are answered in this
	// process until Close.
	Keeper *keeper.Keeper
	// WireGuard is the program, with its first arguments, that runs a userspace WireGuard
	// device (device.ServeArgs); empty for a node without.
	WireGuard []string
	// NoFastPath makes nftables filter all packets of closed networks: no BPF program is loaded.
	NoFastPath bool
}

// Dataplane implements runtime.Network, and makes the kernel match the swarm's networks.
type Dataplane struct {
	cfg     Config
	bridge  string
	metrics *metrics
	hostNS  netns.NsHandle // the network namespace in which New was called
	host    *netlink.Handle
	names   dns.Directory
	// preservesSource is set when the kernel can preserve client source addresses.
	preservesSource bool
	// answersProbes is set when the kernel has packet sockets.
	answersProbes bool
	// enforces is set when the kernel can enforce network policies.
	enforces      bool
	ended         chan struct{} // signalled to request a full comparison
	labelsChanged chan struct{} // signalled when the result of Labels changes
	prober        probe.Prober
	closing       sync.WaitGroup // sessions

	mu          sync.Mutex
	state       state
	leaseFile   *statefile.Writer // writes the part of state that survives a reboot
	settings    Settings
	subnets     string       // the value of netspec.SubnetsLabel
	addresses   string       // that of netspec.AddressesLabel
	localAddr   string       // that of netspec.LocalAddrLabel
	ipv6Labels  []string     // see updateIPv6Labels
	ports       *local.Ports // that containers publish on this node alone
	want        *netplan.State
	changed     chan struct{} // closed and replaced when an update came
	published   chan struct{} // closed and replaced when what gossip publishes may have changed
	journal     *journal
	localNets   *localnet.Networks
	sandboxes   map[string]*sandbox       // those on overlay networks, by container id
	sessions    map[string]*nft.Session   // of sandboxes
	peerSubnets map[string][]netip.Prefix // those that each sandbox records its peers in
	unended     []netplan.End             // see takeUnended
	// ending has the addresses whose connections are being ended outside mu. It is cleared before endingDone is signalled.
	ending        map[netip.Addr]bool
	endingDone    sync.Cond
	overlaySwitch *kernel.Switch // nil until there is an overlay network
	under         underlay
	ownAddr       netip.Addr // the last data path address that was on an interface
	// encryption carries all overlay networks between nodes, including unencrypted ones.
	encryption encrypt.Methods
	comparing  []*kernel.Switch // those that are being compared
	policies   *policy.Enforcer
	local      *local.Bridge
	mesh       *mesh.Mesh
	firewalls  *firewall.Others
	router     *local.Router
	told       announced
	probed     probedPeers
	// freed holds the local addresses of containers removed since the last check, and lingering those removed in the
	// interval before.
	freed, lingering []netip.Addr
	ready            bool // the local bridge was found or made
	broken           bool // the last reconciliation failed
}

// state is what leases.json holds.
type state struct {
	// Address is the bridge's.
	Address netip.Prefix
	// Last is the most recently allocated address. Allocation continues after it, to delay the reuse of freed ones.
	Last netip.Addr
	// Mesh is the routing mesh's address in the local network; zero until it has one.
	Mesh netip.Addr
	// Through is set when an administrator has allowed container traffic through other firewalls.
	Through bool `json:",omitempty"`
	// PortsOpen extends that to the swarm's own ports. Versions before 0.7.0 did not ask for it.
	PortsOpen bool `json:",omitempty"`
	// RouterPorts are where the HTTPS router listens, and RouterProxies has one address of each of its trusted proxies.
	RouterPorts   []uint16     `json:",omitempty"`
	RouterProxies []netip.Addr `json:",omitempty"`
	// ManagerPort is where the node listens for cluster management; zero if it does not.
	ManagerPort uint16           `json:",omitempty"`
	Leases      map[string]lease // by container id
}

// lease records a container's addresses, ports and networks.
type lease struct {
	// Addr is in the local network; zero for containers on internal networks only.
	Addr  netip.Addr
	Ports []runtime.PortBinding
	// Name, Hostname, Overlays and DNS are set only for containers on overlay networks.
	Name     string                   `json:",omitempty"`
	Hostname string                   `json:",omitempty"`
	Service  string                   `json:",omitempty"` // the service ID, if the container is a task
	Overlays []runtime.OverlayRequest `json:",omitempty"`
	DNS      []netip.Addr             `json:",omitempty"`
	// OwnDNS is set if the container chose DNS, rather than the daemon's settings.
	OwnDNS bool `json:",omitempty"`
	// UserNS is set if the container has a user namespace, which owns its network namespace.
	UserNS bool `json:",omitempty"`
	// Local holds the options of the container's endpoint in the local network.
	Local runtime.EndpointOptions `json:",omitzero"`
	// Interfaces holds the names of the container's interfaces by network id; nil means eth0, eth1 and so on.
	Interfaces map[string]string `json:",omitempty"`
}

// bridgeName returns the name of the local bridge of a node that keeps its leases in dir.
func bridgeName(dir string) string {
	sum := sha256.Sum256([]byte(dir))
	return "skep" + hex.EncodeToString(sum[:4])
}

// New returns a Dataplane that works in the calling thread's network namespace. Kernel state left by a previous
// process is reconciled with that process's saved state. DNS for containers is available when New returns.
func New(cfg Config) (*Dataplane, error) {
	d := &Dataplane{
		cfg: cfg, settings: cfg.Settings, bridge: cfg.Bridge, names: dns.Directory{Keeper: cfg.Keeper},
		want: netplan.NewState(), changed: make(chan struct{}), published: make(chan struct{}),
		journal: newJournal(cfg.ExecDir), sandboxes: map[string]*sandbox{},
		sessions: map[string]*nft.Session{}, peerSubnets: map[string][]netip.Prefix{},
		ended: make(chan struct{}, 1), labelsChanged: make(chan struct{}, 1),
	}
	d.endingDone.L = &d.mu
	d.leaseFile = statefile.NewWriter(d.leasesPath(), cfg.Log)
	if d.bridge == "" {
		d.bridge = bridgeName(cfg.Dir)
	}
	for _, dir := range []string{cfg.Dir, cfg.ExecDir} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, fmt.Errorf("set up network: %w", err)
		}
	}
	var err error
	if d.names.Keeper == nil {
		d.names.Keeper, err = keeper.New(keeper.Config{Log: cfg.Log})
		if err != nil {
			return nil, err
		}
	}
	d.metrics, err = newMetrics(cfg.Registerer, d.names, d.refusedPackets)
	if err != nil {
		return nil, err
	}
	d.hostNS, err = netns.Get()
	if err != nil {
		return nil, fmt.Errorf("find network namespace: %w", err)
	}
	d.host, err = netlink.NewHandleAt(d.hostNS, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open netlink: %w", err), d.hostNS.Close())
	}
	d.mu.Lock() // metrics can already be scraped
	d.policies = policy.NewEnforcer(policy.Config{
		Host: d.hostNS, Bridge: d.bridge, NamespacePath: d.netns, NoFastPath: cfg.NoFastPath, FastPathActive: d.metrics.fast, Log: cfg.Log,
	})
	d.mu.Unlock()
	host := &kernel.Space{NS: d.hostNS, Handle: d.host}
	d.firewalls = firewall.New(host, d.bridge, d.ingressLink(), cfg.Log)
	d.router = local.NewRouter(host, d.bridge, cfg.Log, d.bridge, d.ingressLink())
	d.local, d.ports = local.NewBridge(host, d.bridge, d.router), local.NewPorts(host, cfg.Log)
	d.mesh = mesh.New(host, d.bridge, d.meshNS(), d.ports, d.router, cfg.Log, func(ports int) { d.metrics.taken.Set(float64(ports)) })
	if err := d.probeSource(); err != nil {
		cfg.Log.Info("the kernel cannot preserve client IPs: tasks on this node see the entry node's address at published ports",
			slog.Any("error", err))
	} else {
		d.preservesSource = true
	}
	if err := policy.Probe(filepath.Join(cfg.ExecDir, ".probe")); err != nil {
		cfg.Log.Info("the kernel cannot enforce network policies: this node gets no tasks of closed networks", slog.Any("error", err))
	} else {
		d.enforces = true
	}
	if err := probe.Supported(); err != nil {
		cfg.Log.Info("this node does not probe the paths to other nodes", slog.Any("error", err))
	} else {
		d.answersProbes = true
	}
	if err := d.recover(); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// Labels returns the engine labels that report this node's network capabilities to the managers.
func (d *Dataplane) Labels() []string {
	var out []string
	if d.answersProbes {
		out = append(out, health.ProbesLabel+"=true")
	}
	if d.preservesSource {
		out = append(out, netspec.MeshSourceLabel+"="+netspec.MeshSourceKeep)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.enforces {
		out = append(out, netspec.PoliciesLabel+"=true", netspec.IsolatesLabel+"=true")
	}
	d.updateSubnetsLabel()
	if d.subnets != "" {
		out = append(out, netspec.SubnetsLabel+"="+d.subnets)
	}
	if d.addresses != "" {
		out = append(out, netspec.AddressesLabel+"="+d.addresses)
	}
	if d.updateLocalAddrLabel(); d.localAddr != "" {
		out = append(out, netspec.LocalAddrLabel+"="+d.localAddr)
	}
	return slices.Concat(out, d.ipv6Labels, d.encryption.Labels())
}

// LabelsChanged returns a channel that is signalled when the result of Labels changes.
func (d *Dataplane) LabelsChanged() <-chan struct{} { return d.labelsChanged }

// recover adopts the state left by a previous process.
func (d *Dataplane) recover() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := errors.Join(d.load(), d.openEncryption(), d.router.Recover()); err != nil {
		return err
	}
	switch {
	case d.cfg.Address.IsValid():
		d.state.Address = d.cfg.Address
	case !d.state.Address.IsValid():
		var err error
		d.state.Address, err = d.local.Claim(d.settings.Pools, d.settings.MTU)
		if err != nil && !d.state.Address.IsValid() {
			return err
		} else if err != nil { // tried again when a container needs it
			d.cfg.Log.Warn("cannot create the local network", slog.Any("error", err))
		}
	}
	for id, l := range d.state.Leases {
		if _, _, err := d.ports.Reserve(id, l.Addr, l.Ports); err != nil {
			d.cfg.Log.Warn("cannot reserve a published port", slog.String("container_id", id), slog.Any("error", err))
		}
	}
	if err := d.journal.load(func(u *skepv1.NetworkUpdate) {
		d.names.Merge(d.want.Merge(withoutBridges(u)))
	}); err != nil {
		return err
	}
	if err := d.openLocalNetworks(); err != nil {
		return err
	}
	for id, l := range d.state.Leases {
		if len(l.Overlays) > 0 && kernel.Pinned(d.netns(id)) {
			d.setLocals(id, l)
			d.sandboxes[id] = &sandbox{id: id, lease: l}
		}
	}
	if err := d.startResolvers(); err != nil {
		d.cfg.Log.Warn("cannot start a container's DNS resolver", slog.Any("error", err))
	}
	if err := d.converge(&kernel.Report{Repair: true, Count: d.metrics.repairs.count}); err != nil {
		d.broken = true
		d.cfg.Log.Warn("network reconciliation failed", slog.Any("error", err))
	}
	return d.save()
}

// startResolvers opens the resolvers of all sandboxes. Callers hold mu.
func (d *Dataplane) startResolvers() error {
	var errs []error
	for _, s := range d.sandboxes {
		if s.id == routerSandbox {
			continue
		}
		err := kernel.WithinPath(d.netns(s.id), func(ns netns.NsHandle) (err error) { s.dns, err = d.listen(ns, s); return err })
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// Close releases the process's resources. Kernel state and the keeper remain for the next process.
func (d *Dataplane) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for id := range d.sessions {
		d.closeSession(id)
	}
	d.closing.Wait()
	d.ports.Close()
	d.mesh.Close()
	d.releaseSwitch()
	_ = d.leaseFile.Wait() // failures are already logged
	err := errors.Join(d.prober.Close(), d.encryption.Close(false))
	if d.cfg.Keeper == nil {
		err = errors.Join(err, d.names.Close())
	}
	d.host.Close()
	return errors.Join(err, d.hostNS.Close())
}

// Attach implements runtime.Network.
func (d *Dataplane) Attach(ctx context.Context, req runtime.SandboxRequest) (runtime.Sandbox, error) {
	var s runtime.Sandbox
	s.Nameservers, s.Search, s.Options = dns.ContainerSettings()
	switch req.Mode {
	case "host":
		s.NetworkName = "host"
		s.Nameservers, s.Search, s.Options = dns.HostSettings()
		return s, nil
	case "none":
		s.NetworkName, s.NetNS = "none", d.netns(req.ContainerID)
		return s, errors.Join(kernel.MakeSandbox(s.NetNS, req.UserNS, req.Helper), d.isolate(req.ContainerID))
	case "", "default", "bridge":
		if err := d.awaitPolicy(ctx, &req); err != nil {
			return s, err
		}
	default:
		return s, model.Errorf(model.NotFound, "network %s not found", req.Mode)
	}
	if len(req.Overlays) > 0 {
		if err := d.prepareNetworks(ctx, &req); err != nil {
			return s, err
		}
		s.Nameservers = []string{dns.ResolverAddr.String()}
		s.Options = append(slices.DeleteFunc(s.Options, func(o string) bool { return strings.HasPrefix(o, "ndots:") }), "ndots:0")
	}
	if !req.UserNS.IsZero() { // this starts a process, so it does not wait for mu
		if err := kernel.MakeSandbox(d.netns(req.ContainerID), req.UserNS, req.Helper); err != nil {
			return s, err
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.awaitEnding(req.Overlays)
	had, known := d.state.Leases[req.ContainerID]
	l, err := d.lease(req)
	if err != nil {
		return s, err
	}
	if known {
		err = d.leaveNetworks(req.ContainerID, had, l)
	}
	if err == nil {
		err = d.attach(req.ContainerID, l)
	}
	if err != nil {
		err = fmt.Errorf("connect container %s: %w", req.ContainerID, err)
		if !known {
			return s, errors.Join(err, d.drop(req.ContainerID))
		}
		return s, errors.Join(err, d.restore(req.ContainerID, had, l))
	}
	d.registerEndpoints(req.ContainerID, l)
	s.NetNS, s.NetworkName, s.Ports = d.netns(req.ContainerID), "bridge", l.Ports
	s.Overlays, s.Attached = endpoints(l, req.ContainerID), l.Overlays
	d.localNets.ShowGateways(l.Overlays, s.Overlays)
	if l.Addr.IsValid() {
		s.Endpoint = &network.EndpointSettings{
			NetworkID: d.bridge, EndpointID: req.ContainerID, Gateway: d.state.Address.Addr(), IPAddress: l.Addr,
			IPPrefixLen: d.state.Address.Bits(), MacAddress: l.localMAC(), GwPriority: l.Local.GwPriority,
		}
	}
	return s, nil
}

// lease finds or creates a container's lease, and saves it. Callers hold mu.
func (d *Dataplane) lease(req runtime.SandboxRequest) (lease, error) {
	l, known := d.state.Leases[req.ContainerID]
	had := l
	l.Name, l.Hostname, l.Overlays, l.DNS = "", "", nil, nil
	if len(req.Overlays) > 0 {
		l.Name, l.Hostname, l.Overlays, l.DNS = req.Name, req.Hostname, req.Overlays, req.DNS
	}
	l.OwnDNS = req.OwnDNS
	l.Local, l.Service, l.UserNS = req.LocalOptions, req.Service, !req.UserNS.IsZero()
	want := d.withHostBinding(req, l.Ports)
	switch {
	case req.ContainerID == routerSandbox || !req.Local && d.internal(req.Overlays):
		l.Addr = netip.Addr{}
		if len(want) > 0 {
			d.cfg.Log.Warn("ports are not published: the container is on internal networks only", slog.String("container_id", req.ContainerID))
			want = nil
		}
	case !l.Addr.IsValid():
		var err error
		l.Addr, err = d.allocate()
		if err != nil {
			return l, err
		}
	}
	if req.Service != "" && !known {
		if err := d.refuseSwarmPorts(want); err != nil {
			return l, err
		}
	}
	ports, fresh, err := d.ports.Reserve(req.ContainerID, l.Addr, mergePorts(l.Ports, want))
	if err != nil {
		return l, err
	}
	l.Ports, l.Interfaces = ports, l.interfaces(had)
	if known && !fresh && len(l.Overlays)+len(had.Overlays) == 0 && l.interfaceOf(localNetworkKey) == had.interfaceOf(localNetworkKey) &&
		l.Service == had.Service {
		return l, nil
	}
	d.state.Leases[req.ContainerID] = l
	if l.Addr.IsValid() {
		d.state.Last = l.Addr
	}
	return l, d.save()
}

// internal reports whether a container has networks and all of them are internal.
func (d *Dataplane) internal(overlays []runtime.OverlayRequest) bool {
	for _, o := range overlays {
		if !d.want.Network(o.NetworkID).GetInternal() {
			return false
		}
	}
	return len(overlays) > 0
}

// attach makes a container's namespace and connects it. Callers hold mu.
func (d *Dataplane) attach(id string, l lease) error {
	if err := kernel.MakeNamespace(d.netns(id)); err != nil {
		return err
	}
	if l.Addr.IsValid() && !d.ready {
		if err := d.ensureBridge(&kernel.Report{Repair: true}); err != nil {
			return err
		}
		d.ready = true
	}
	if err := d.policies.EnsureEgress(d.egressLinks(), &kernel.Report{Repair: true}); err != nil {
		return err
	}
	if len(l.Overlays) > 0 {
		if err := d.addOverlays(id, l); err != nil {
			return err
		}
	}
	if !l.Addr.IsValid() {
		return nil
	}
	err := d.join(id, l)
	if err != nil { // our bridge or table may have been removed externally
		err = d.ensureBridge(&kernel.Report{Repair: true, Count: d.metrics.repairs.count})
		if err == nil {
			err = d.join(id, l)
		}
	}
	return err
}

// join connects a container to the local network. Callers hold mu.
func (d *Dataplane) join(id string, l lease) error {
	if err := d.connect(id, l); err != nil {
		return err
	}
	if len(l.Ports) == 0 {
		return nil
	}
	return d.local.Publish(l.published())
}

// mergePorts keeps host ports that were chosen before.
func mergePorts(had, want []runtime.PortBinding) []runtime.PortBinding {
	out := slices.Clone(want)
	for i, p := range out {
		if p.HostPort != 0 && p.LastPort == 0 {
			continue
		}
		for _, h := range had {
			if h.Protocol == p.Protocol && h.ContainerPort == p.ContainerPort && h.HostIP == p.HostIP && p.Allows(h.HostPort) {
				out[i].HostPort, out[i].LastPort = h.HostPort, 0
			}
		}
	}
	return out
}

// allocate returns a free address. Callers hold mu.
func (d *Dataplane) allocate() (netip.Addr, error) {
	prefix := d.state.Address.Masked()
	used := map[netip.Addr]bool{d.state.Address.Addr(): true, d.state.Mesh: true, prefix.Addr(): true, local.Broadcast(prefix): true}
	for _, l := range d.state.Leases {
		used[l.Addr] = true
	}
	at, ok := local.NextFree(prefix, d.state.Last, used)
	if !ok {
		return at, model.Errorf(model.Exhausted, "no address is free in the local network %s; give the daemon a larger one with --bip", prefix)
	}
	return at, nil
}

// Detach implements runtime.Network.
func (d *Dataplane) Detach(_ context.Context, containerID string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.drop(containerID)
}

// drop releases all of a container's resources. Callers hold mu.
func (d *Dataplane) drop(containerID string) error {
	l, known := d.state.Leases[containerID]
	var errs []error
	if known && len(l.Ports) > 0 {
		errs = append(errs, d.local.Unpublish(l.published()))
	}
	d.ports.Release(containerID)
	if s := d.sandboxes[containerID]; s != nil {
		s.dns.Close()
		d.forgetSandbox(containerID)
	}
	errs = append(errs, kernel.RemoveNamespace(d.netns(containerID)))
	if known {
		if l.Addr.IsValid() {
			d.freed = append(d.freed, l.Addr)
		}
		delete(d.state.Leases, containerID)
		errs = append(errs, d.save())
	}
	if len(l.Overlays) > 0 {
		errs = append(errs, d.leave(containerID, l))
	} else {
		errs = append(errs, d.policies.EnsureEgress(d.egressLinks(), &kernel.Report{Repair: true}))
	}
	return errors.Join(errs...)
}

// forgetSandbox releases what this process holds of a container that has left its last overlay network. Callers hold mu.
func (d *Dataplane) forgetSandbox(id string) {
	d.closeSession(id)
	delete(d.sandboxes, id)
	delete(d.peerSubnets, id)
}

// leave disconnects a container from its networks: addresses that have moved to other nodes are forwarded there, and
// networks without containers are torn down. Callers hold mu.
func (d *Dataplane) leave(id string, l lease) error {
	errs := []error{d.localNets.Release(id, l.Overlays)}
	moved := d.unsetLocals(l)
	x := &kernel.Report{Repair: true}
	var routed []*skepv1.OverlayNetwork
	for _, o := range l.Overlays {
		n := d.want.Network(o.NetworkID)
		if f := d.switchOf(n); n != nil && f != nil && f.Routed {
			routed = append(routed, n)
		}
	}
	_, err := d.encryption.Ensure(d.encryptionPlan(x), routed, x)
	errs = append(errs, err)
	for _, n := range routed {
		errs = append(errs, d.ensureRoutes(n, x))
	}
	errs = append(errs, d.forward(moved), d.policies.Ensure(d.policyPlan(), x))
	d.policies.SyncFastPath(d.overlaySwitch, d.fastPorts, false)
	needed := d.needed()
	wasLast := slices.ContainsFunc(l.Overlays, func(o runtime.OverlayRequest) bool {
		return !slices.Contains(needed, d.want.Network(o.NetworkID))
	})
	if d.overlaySwitch != nil && wasLast { // tidying lists the links of all containers
		errs = append(errs, d.tidySwitch(x))
	}
	return errors.Join(append(errs, d.encryption.Tidy(d.encryptionPlan(x), x), d.tidyProbes())...)
}

// tidySwitch removes the networks that no container of this node is on, and the switch
// with the last one. Callers hold mu.
func (d *Dataplane) tidySwitch(x *kernel.Report) error {
	needed := slices.DeleteFunc(d.needed(), func(n *skepv1.OverlayNetwork) bool { return !d.inSwitch(n) })
	if len(needed) == 0 {
		if !x.Repair {
			return nil
		}
		return errors.Join(d.ensureMesh(), d.closeSwitch())
	}
	return d.overlaySwitch.KeepOnly(d.withProbeDevices(d.segmentNames(needed), needed), x)
}

// Retain implements runtime.Network. It keeps the namespace of the HTTPS router.
func (d *Dataplane) Retain(_ context.Context, containerIDs []string) error {
	return d.retain(append(slices.Clip(containerIDs), routerSandbox))
}

func (d *Dataplane) retain(containerIDs []string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	var errs []error
	for id := range d.state.Leases {
		if !slices.Contains(containerIDs, id) {
			errs = append(errs, d.drop(id))
		}
	}
	entries, err := os.ReadDir(d.cfg.ExecDir)
	if err != nil {
		return errors.Join(append(errs, fmt.Errorf("list namespaces: %w", err))...)
	}
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), ".") && !slices.Contains(containerIDs, e.Name()) {
			errs = append(errs, kernel.RemoveNamespace(d.netns(e.Name())))
		}
	}
	return errors.Join(errs...)
}

// Run reconciles the kernel with the desired state, periodically and whenever a rule table is deleted, until ctx is
// done. Containers keep their networking after it returns.
func (d *Dataplane) Run(ctx context.Context) error {
	removed, watched := make(chan struct{}, 1), make(chan error, 1)
	go func() { watched <- nft.WatchTables(ctx, d.hostNS, removed) }()
	var probing sync.WaitGroup
	defer probing.Wait()
	probing.Go(func() { d.runProbes(ctx) })
	tick := time.NewTicker(checkEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			if watched != nil {
				return <-watched
			}
			return nil
		case err := <-watched: // the periodic check finds what the watch would have reported
			watched = nil
			if err != nil {
				d.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "cannot watch nftables: deleted tables are detected only by the periodic check",
					slog.Any("error", err))
			}
			continue
		case <-tick.C:
		case <-d.ended:
		case <-removed:
		}
		d.check(ctx)
	}
}

// check runs one reconciliation.
func (d *Dataplane) check(ctx context.Context) {
	x := &kernel.Report{Repair: true, Count: d.metrics.repairs.count}
	d.mu.Lock()
	err := errors.Join(d.converge(x), d.announceAddress(), d.reap())
	d.broken = err != nil
	d.updateSubnetsLabel()
	d.updateLocalAddrLabel()
	d.mu.Unlock()
	for _, text := range x.Found {
		d.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "network differed from the plan", slog.String("difference", text))
	}
	if err != nil {
		d.metrics.failed.Inc()
		d.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "network reconciliation failed", slog.Any("error", err))
	}
}

// reap removes the local links of containers that were already gone at the last check. Waiting for the kernel to
// remove them is cheaper than deleting each immediately. Callers hold mu.
func (d *Dataplane) reap() error {
	var errs []error
	inUse := leases(d.state.Leases)
	for _, addr := range d.lingering {
		if !slices.Contains(inUse, addr) {
			errs = append(errs, d.local.Reap(addr))
		}
	}
	d.lingering, d.freed = d.freed, nil
	return errors.Join(errs...)
}

// Destroy removes everything: bridges, links, tables and all namespaces.
func (d *Dataplane) Destroy(context.Context) error {
	err := d.retain(nil)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.want = netplan.NewState()
	r := &kernel.Report{Repair: true}
	return errors.Join(err, d.prober.Close(), d.firewalls.Close(), d.removeMesh(), d.closeSwitch(),
		d.encryption.Tidy(d.encryptionPlan(r), r), d.encryption.Close(true), d.journal.remove(),
		d.policies.EnsureEgress(d.egressLinks(), r), d.local.Remove(), d.router.Stop())
}

func (d *Dataplane) netns(containerID string) string {
	return filepath.Join(d.cfg.ExecDir, containerID)
}
