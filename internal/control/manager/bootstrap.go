package manager

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/migrate"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/network/alloc"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Bootstrap describes a new swarm.
type Bootstrap struct {
	// ClusterID is the organisation in the certificates.
	ClusterID string
	// Certificate is the first node's PEM chain. It is recorded so that the node can rejoin after
	// the certificate has expired.
	Certificate []byte
	// RootCA holds the CA certificate, its key and hash, and both join tokens.
	RootCA *api.RootCA
	// Availability of the first node.
	Availability api.NodeSpec_Availability
	// Spec overrides the cluster's default settings where it sets them; may be nil.
	Spec *api.ClusterSpec
	// UnlockKeys are set when the swarm is locked from the beginning.
	UnlockKeys []*api.EncryptionKey
	FIPS       bool
	// DefaultAddressPool, SubnetSize and VXLANUDPPort are as given at init, or zero.
	DefaultAddressPool []string
	SubnetSize         uint32
	VXLANUDPPort       uint32
	// HostSubnets is the first node's netspec.SubnetsLabel, which the ingress network avoids.
	HostSubnets string
}

const (
	defaultClusterName = "default"
	predefinedLabel    = "com.docker.swarm.predefined"
)

// bootstrap creates what every swarm has, each object only if it is missing.
func (m *Manager) bootstrap(ctx context.Context) error {
	_, err := m.state.Update(ctx, func(tx *store.Tx) error {
		if m.boot != nil {
			if err := m.found(tx); err != nil {
				return err
			}
		}
		for _, predefined := range [...]struct{ name, driver string }{{"bridge", "bridge"}, {"host", "host"}, {"none", "null"}} {
			name := predefined.name
			if tx.Snapshot().IDByName(model.Networks, name) != "" {
				continue
			}
			n := &api.Network{Id: m.newID(), Spec: &api.NetworkSpec{
				Annotations:  &api.Annotations{Name: name, Labels: map[string]string{predefinedLabel: "true"}},
				DriverConfig: &api.Driver{Name: predefined.driver},
			}}
			if err := tx.Create(alloc.Predefined(n)); err != nil {
				return err
			}
		}
		return m.ensureKeys(tx)
	})
	return err
}

// found creates the cluster and its first node. For a restored state it creates only the node.
func (m *Manager) found(tx *store.Tx) error {
	restored := tx.Snapshot().Cluster() != nil
	if !restored {
		if err := m.createCluster(tx); err != nil {
			return err
		}
	}
	if tx.Snapshot().Node(m.self) != nil {
		return nil
	}
	if err := tx.Create(&api.Node{
		Id: m.self,
		Spec: &api.NodeSpec{
			DesiredRole: api.NodeRole_MANAGER, Membership: api.NodeSpec_ACCEPTED, Availability: m.boot.Availability,
		},
		Role: api.NodeRole_MANAGER,
		Certificate: &api.Certificate{
			Cn: m.self, Role: api.NodeRole_MANAGER, Certificate: m.boot.Certificate, Status: &api.IssuanceStatus{State: api.IssuanceStatus_ISSUED},
		},
		VXLANUDPPort: m.boot.VXLANUDPPort,
	}); err != nil {
		return err
	}
	if restored || tx.Snapshot().IDByName(model.Networks, "ingress") != "" {
		return nil
	}
	spec := &api.NetworkSpec{
		Annotations:  &api.Annotations{Name: "ingress"},
		Ingress:      true,
		DriverConfig: &api.Driver{},
		Ipam:         &api.IPAMOptions{Driver: &api.Driver{}},
	}
	if netspec.EncryptsAll(m.boot.Spec) {
		netspec.Encrypt(spec)
		// Nodes that join later may lack the first node's capabilities.
		spec.DriverConfig.Options[netspec.EncryptionOption] = netspec.FallbackEncryption
	}
	return tx.Create(&api.Network{Id: m.newID(), Spec: spec, Ipam: alloc.FirstSubnet(tx.Snapshot().Cluster(), m.boot.HostSubnets)})
}

// createCluster stores the cluster with its level and its default settings.
func (m *Manager) createCluster(tx *store.Tx) error {
	if err := tx.Create(m.boot.cluster()); err != nil {
		return err
	}
	if err := errors.Join(volumes.SetProtection(tx, m.random, true), imagecopies.SetAutoPrune(tx, m.random, true)); err != nil {
		return err
	}
	if m.level < feature.LevelNewest { // a simulation of an earlier release
		return tx.RaiseLevel(m.random, m.level, "")
	}
	return migrate.Skip(tx, m.random)
}

// cluster makes the cluster object with SwarmKit's defaults.
func (b *Bootstrap) cluster() *api.Cluster {
	spec := model.Clone(b.Spec)
	if spec == nil {
		spec = new(api.ClusterSpec)
	}
	if spec.Annotations == nil {
		spec.Annotations = new(api.Annotations)
	}
	spec.Annotations.Name = defaultClusterName
	if spec.Orchestration == nil {
		spec.Orchestration = &api.OrchestrationConfig{TaskHistoryRetentionLimit: 5}
	}
	if spec.Dispatcher == nil {
		spec.Dispatcher = &api.DispatcherConfig{HeartbeatPeriod: durationpb.New(nodespec.DefaultHeartbeat)}
	}
	if spec.Raft == nil {
		spec.Raft = &api.RaftConfig{
			SnapshotInterval: 10000, LogEntriesForSlowFollowers: 500, HeartbeatTick: 1, ElectionTick: 10,
		}
	}
	if spec.CaConfig == nil {
		spec.CaConfig = &api.CAConfig{NodeCertExpiry: durationpb.New(90 * 24 * time.Hour)}
	}
	if spec.EncryptionConfig == nil {
		spec.EncryptionConfig = new(api.EncryptionConfig)
	}
	return &api.Cluster{
		Id: b.ClusterID, Spec: spec, RootCa: model.Clone(b.RootCA), UnlockKeys: b.UnlockKeys, Fips: b.FIPS,
		DefaultAddressPool: b.DefaultAddressPool, SubnetSize: b.SubnetSize, VXLANUDPPort: b.VXLANUDPPort,
	}
}
