package ops

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// redactCluster returns the cluster without keys and with the defaults filled in.
func redactCluster(old *api.Cluster) *api.Cluster {
	c := model.Clone(old)
	c.UnlockKeys, c.NetworkBootstrapKeys = nil, nil
	if ca := c.GetRootCa(); ca != nil {
		ca.CaKey = nil
		if ca.RootRotation != nil {
			ca.RootRotation.CaKey = nil
		}
	}
	if ca := c.GetSpec().GetCaConfig(); ca != nil {
		ca.SigningCaCert, ca.SigningCaKey = nil, nil
	}
	if len(c.GetDefaultAddressPool()) == 0 {
		c.DefaultAddressPool = []string{model.DefaultAddressPool}
	}
	if c.GetSubnetSize() == 0 {
		c.SubnetSize = model.DefaultSubnetSize
	}
	if c.GetVXLANUDPPort() == 0 {
		c.VXLANUDPPort = model.DefaultVXLANPort
	}
	return c
}

// GetCluster returns the cluster without its keys.
func (o *Ops) GetCluster(ctx context.Context, req *api.GetClusterRequest) (*api.GetClusterResponse, error) {
	if err := txn.RequireID(req.GetClusterId()); err != nil {
		return nil, wire.ToStatus(err)
	}
	state, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	c := state.Cluster()
	if c == nil || c.GetId() != req.GetClusterId() {
		return nil, wire.ToStatus(model.NotFoundError("cluster", req.GetClusterId()))
	}
	return &api.GetClusterResponse{Cluster: redactCluster(c)}, nil
}

// ListClusters returns the cluster, if it matches, without its keys.
func (o *Ops) ListClusters(ctx context.Context, req *api.ListClustersRequest) (*api.ListClustersResponse, error) {
	resp := new(api.ListClustersResponse)
	state, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	if c := state.Cluster(); c != nil {
		a := c.GetSpec().GetAnnotations()
		if matchNamed(req.GetFilters(), c.GetId(), a.GetName(), a.GetLabels()) {
			resp.Clusters = append(resp.Clusters, redactCluster(c))
		}
	}
	return resp, nil
}

// UpdateCluster replaces the cluster's spec and rotates join tokens.
func (o *Ops) UpdateCluster(ctx context.Context, req *api.UpdateClusterRequest) (*api.UpdateClusterResponse, error) {
	if err := needUpdate(req.GetClusterId(), req.GetClusterVersion(), req.GetSpec() != nil); err != nil {
		return nil, wire.ToStatus(err)
	}
	if err := validateCluster(req.GetSpec()); err != nil {
		return nil, wire.ToStatus(err)
	}
	root, err := o.planRoot(ctx, req)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	var updated *api.Cluster
	err = o.update(ctx, func(tx *store.Tx) error {
		old := tx.Snapshot().Cluster()
		if old == nil || old.GetId() != req.GetClusterId() {
			return model.NotFoundError("cluster", req.GetClusterId())
		}
		updated = model.Clone(old)
		updated.Meta = withVersion(old.GetMeta(), req.GetClusterVersion())
		updated.Spec = model.Clone(req.GetSpec())
		keepEncryption(updated.GetSpec(), old.GetSpec())
		if err := adoptRoot(updated, old, root); err != nil {
			return err
		}
		if err := o.rotateTokens(updated, req.GetRotation()); err != nil {
			return err
		}
		if err := o.lock(updated, req.GetRotation().GetManagerUnlockKey()); err != nil {
			return err
		}
		if rotateLabel(old) != rotateLabel(updated) {
			if err := pki.AskRotation(tx, o.random, pki.RotateAll); err != nil {
				return err
			}
		}
		return tx.Update(updated)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.UpdateClusterResponse{Cluster: redactCluster(updated)}, nil
}

// keepEncryption keeps the setting that Skep itself has stored if a client omits it, as those do that send no labels.
func keepEncryption(spec, old *api.ClusterSpec) {
	if netspec.EncryptSetting(old) == netspec.WireGuard && netspec.EncryptSetting(spec) == "" {
		netspec.SetEncryptSetting(spec, netspec.WireGuard)
	}
}

// rotateLabel returns the label whose change asks for new keys of encrypted networks.
func rotateLabel(c *api.Cluster) string {
	return c.GetSpec().GetAnnotations().GetLabels()[netspec.RotateLabel]
}

func validateCluster(spec *api.ClusterSpec) error {
	if d := spec.GetCaConfig().GetNodeCertExpiry(); d != nil && d.AsDuration() < pki.MinExpiry {
		return model.Invalidf("minimum certificate expiry time is: %s", pki.MinExpiry)
	}
	if spec.GetDispatcher().GetHeartbeatPeriod().AsDuration() < 0 {
		return model.Invalidf("heartbeat time period cannot be a negative duration")
	}
	return nil
}

// lock creates or removes the managers' unlock key to match the cluster's autolock setting, and
// replaces an existing key if rotate is set.
func (o *Ops) lock(c *api.Cluster, rotate bool) error {
	on, has := c.GetSpec().GetEncryptionConfig().GetAutoLockManagers(), pki.ManagersKEK(c) != nil
	if on == has && (!on || !rotate) {
		return nil
	}
	c.UnlockKeys = slices.DeleteFunc(c.UnlockKeys, func(k *api.EncryptionKey) bool { return k.GetSubsystem() == pki.ManagerRole })
	if !on {
		return nil
	}
	kek, err := pki.NewKEK(o.random)
	if err != nil {
		return err
	}
	c.UnlockKeys = append(c.UnlockKeys, &api.EncryptionKey{Subsystem: pki.ManagerRole, Key: kek})
	return nil
}

// rotateTokens gives the chosen roles new tokens for the present root.
func (o *Ops) rotateTokens(c *api.Cluster, rotation *api.KeyRotation) error {
	tokens := c.GetRootCa().GetJoinTokens()
	if tokens == nil {
		return nil
	}
	for _, t := range []struct {
		rotate bool
		token  *string
	}{{rotation.GetWorkerJoinToken(), &tokens.Worker}, {rotation.GetManagerJoinToken(), &tokens.Manager}} {
		if !t.rotate {
			continue
		}
		var err error
		*t.token, err = pki.NewToken(o.random, c.GetRootCa().GetCaCert(), c.GetFips())
		if err != nil {
			return err
		}
	}
	return nil
}
