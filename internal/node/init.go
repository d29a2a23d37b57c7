package node

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/node/address"
	"github.com/skep-dev/skep/internal/node/discovery"
	"github.com/skep-dev/skep/internal/platform/cfssl"
)

// Init implements dockerapi.Swarm.
func (s *membership) Init(ctx context.Context, req swarm.InitRequest) (string, error) {
	end, err := s.begin(ctx)
	if err != nil {
		return "", err
	}
	defer end()
	if req.ForceNewCluster {
		return s.forceNewCluster(ctx, req)
	}
	if s.Status().LocalNodeState != swarm.LocalNodeStateInactive {
		return "", errInSwarm()
	}
	req.Spec.EncryptionConfig.AutoLockManagers = req.Spec.EncryptionConfig.AutoLockManagers || req.AutoLockManagers
	saved, err := s.addresses(ctx, req.ListenAddr, req.AdvertiseAddr, req.DataPathAddr)
	if err != nil {
		return "", err
	}
	if err := checkPools(req); err != nil {
		return "", err
	}
	spec, err := convert.InitClusterSpec(req.Spec)
	if err != nil {
		return "", err
	}
	if d := spec.GetCaConfig().GetNodeCertExpiry().AsDuration(); d < pki.MinExpiry {
		return "", model.Errorf(model.Invalid, "minimum certificate expiry time is: %s", pki.MinExpiry)
	}
	if err := cfssl.Check(spec.GetCaConfig().GetExternalCas()); err != nil {
		return "", err
	}
	root, err := s.foundingRoot(spec.GetCaConfig())
	if err != nil {
		return "", err
	}
	id, boot, err := found(ctx, s.cfg.machine().Now(), spec, root)
	if err != nil {
		return "", err
	}
	kek := pki.ManagersKEK(&api.Cluster{UnlockKeys: boot.UnlockKeys})
	boot.Availability, err = convert.StoreAvailability(req.Availability)
	if err != nil {
		return "", err
	}
	for _, p := range req.DefaultAddrPool {
		boot.DefaultAddressPool = append(boot.DefaultAddressPool, p.String())
	}
	boot.SubnetSize, boot.VXLANUDPPort = req.SubnetSize, req.DataPathPort
	saved.DefaultAddressPool, saved.SubnetSize, saved.DataPathPort = boot.DefaultAddressPool, req.SubnetSize, req.DataPathPort
	// The file that marks the node as a swarm member is written last.
	if err := errors.Join(s.keys.SaveManager(id, kek, 0), s.keys.ForgetProvidedKey()); err != nil {
		return "", err
	}
	if err := saved.Save(s.dir); err != nil {
		return "", err
	}
	m, err := newMember(s.cfg, s.dir, saved, s.keys, id)
	if err != nil {
		return "", err
	}
	m.founding = boot
	s.start(m)
	wait, cancel := context.WithTimeout(ctx, activateTimeout)
	defer cancel()
	if err := s.active(wait, m); err != nil {
		return "", errors.Join(err, s.clear())
	}
	s.cfg.Log.Info("swarm initialized", slog.String("node_id", m.creds.NodeID()), slog.String("cluster_id", boot.ClusterID))
	return m.creds.NodeID(), nil
}

// forceNewCluster restarts this manager from its own state as the only manager. Addresses in the request replace the
// previous ones, since an address change may be why the quorum was lost.
func (s *membership) forceNewCluster(ctx context.Context, req swarm.InitRequest) (string, error) {
	old := s.current()
	if old == nil || old.creds.Role() != pki.ManagerRole {
		state := s.Status().LocalNodeState
		return "", cluster.NotManager(state, true, "")
	}
	saved, err := s.movedAddresses(ctx, req, old.saved)
	if err != nil {
		return "", err
	}
	s.stop()
	if err := replica.Reclaim(old.raftDir()); err != nil {
		return "", err
	}
	// The other managers are no longer members.
	if err := errors.Join(saved.Save(s.dir), discovery.Forget(s.dir)); err != nil {
		return "", err
	}
	id, err := s.keys.Reload()
	if err != nil {
		return "", err
	}
	m, err := newMember(s.cfg, s.dir, saved, s.keys, id)
	if err != nil {
		return "", err
	}
	m.forceNew, m.leaderless = true, old.leaderless
	s.start(m)
	wait, cancel := context.WithTimeout(ctx, activateTimeout)
	defer cancel()
	return m.creds.NodeID(), s.active(wait, m)
}

// movedAddresses returns the addresses in had, overridden by those set in the request.
func (s *membership) movedAddresses(ctx context.Context, req swarm.InitRequest, had address.Saved) (address.Saved, error) {
	listen, advertise, dataPath := req.ListenAddr, req.AdvertiseAddr, req.DataPathAddr
	if (listen == "" || listen == defaultListen) && advertise == "" && dataPath == "" {
		return had, nil
	}
	if listen == "" || listen == defaultListen {
		listen = had.ListenAddr
	}
	if advertise == "" {
		advertise = had.AdvertiseAddr
	}
	if dataPath == "" {
		dataPath = had.DataPathAddr
	}
	moved, err := s.addresses(ctx, listen, advertise, dataPath)
	if err != nil {
		return address.Saved{}, err
	}
	links, err := address.SystemLinks()
	if err != nil {
		return address.Saved{}, err
	}
	had.ListenAddr, had.DataPathAddr, had.Origins = moved.ListenAddr, moved.DataPathAddr, moved.Origins
	return had.Advertising(links, address.Advertised{Addr: moved.AdvertiseAddr, IP: address.HostAddr(moved.LocalAddr)}).Followed(links), nil
}

// addresses works out where to listen and what to advertise.
func (s *membership) addresses(ctx context.Context, listen, advertiseAt, dataPath string) (address.Saved, error) {
	links, err := address.SystemLinks()
	if err != nil {
		return address.Saved{}, err
	}
	if s.cfg.ListenAddr != "" && listen == defaultListen {
		listen = s.cfg.ListenAddr // the daemon's setting overrides the client's default
	}
	l, err := address.ResolveListen(links, listen)
	if err != nil {
		return address.Saved{}, err
	}
	a, err := address.Advertise(ctx, links, cmp.Or(advertiseAt, s.cfg.AdvertiseAddr), l)
	if err != nil {
		return address.Saved{}, err
	}
	d, err := address.ResolveDataPath(links, dataPath)
	if err != nil {
		return address.Saved{}, err
	}
	saved := address.Saved{
		LocalAddr: a.IP.String(), ListenAddr: l.String(), AdvertiseAddr: a.Addr, DataPathAddr: d,
		Origins: &address.Origins{Configured: s.cfg.AdvertiseAddr},
	}
	return saved.Followed(links), nil
}

func checkPools(req swarm.InitRequest) error {
	if req.DataPathPort != 0 && (req.DataPathPort < 1024 || req.DataPathPort > 49151) {
		return model.Errorf(model.Internal, "Datapath port number is not in valid range (1024-49151) : %d", req.DataPathPort)
	}
	if req.SubnetSize > 29 {
		return model.Errorf(model.Internal, "subnet size is out of range: %d", req.SubnetSize)
	}
	for i, p := range req.DefaultAddrPool {
		if req.SubnetSize != 0 && p.Bits() > int(req.SubnetSize) {
			return model.Errorf(model.Internal, "invalid CIDR: %q. Subnet size is too small for pool: %d", p, req.SubnetSize)
		}
		for _, q := range req.DefaultAddrPool[:i] {
			if p.Overlaps(q) {
				return model.Errorf(model.Internal, "address pools %s and %s overlap", q, p)
			}
		}
	}
	return nil
}
