package recovery

import (
	"crypto/rand"
	"fmt"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/keystore"
)

// RestoredIdentity issues a certificate for the first manager of a restored swarm, signed by
// the swarm's own CA.
func RestoredIdentity(cluster *api.Cluster) (keystore.Identity, error) {
	ca := cluster.GetRootCa()
	root, err := pki.Signer(ca)
	if err != nil {
		return keystore.Identity{}, fmt.Errorf("read the swarm's CA: %w", err)
	}
	if root.Key == nil {
		return keystore.Identity{}, model.Errorf(model.Unimplemented,
			"restoring a swarm whose certificates an external CA signs is not implemented by skep yet: its backup holds no CA key to begin with")
	}
	nodeID, err := model.NewID(rand.Reader)
	if err != nil {
		return keystore.Identity{}, err
	}
	key, err := pki.NewKey(rand.Reader)
	if err != nil {
		return keystore.Identity{}, err
	}
	csr, err := pki.NewCSR(rand.Reader, key)
	if err != nil {
		return keystore.Identity{}, err
	}
	chain, err := root.Issue(rand.Reader, time.Now(), csr, pki.Leaf{
		NodeID: nodeID, ClusterID: cluster.GetId(), OU: pki.ManagerRole, Expiry: cluster.GetSpec().GetCaConfig().GetNodeCertExpiry().AsDuration(),
	})
	if err != nil {
		return keystore.Identity{}, err
	}
	return keystore.Identity{RootPEM: ca.GetCaCert(), ChainPEM: chain, Key: key}, nil
}
