package ops_test

import (
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// setCA updates the CA configuration as a client does that has read it.
func setCA(t *testing.T, o *ops.Ops, state *replica.Memory, edit func(*api.CAConfig)) (*api.Cluster, error) {
	t.Helper()
	read, err := o.GetCluster(t.Context(), &api.GetClusterRequest{ClusterId: "cluster"})
	if err != nil {
		t.Fatal(err)
	}
	s := read.GetCluster().GetSpec()
	edit(s.GetCaConfig())
	resp, err := o.UpdateCluster(t.Context(), &api.UpdateClusterRequest{
		ClusterId: "cluster", ClusterVersion: fixture.Version(t, state, model.Clusters, "cluster"), Spec: s,
	})
	return resp.GetCluster(), err
}

func TestRotationBegins(t *testing.T) {
	old, given := fixture.NewRoot(t), fixture.NewRoot(t)
	o, state := fixture.NewOps(t, nil, fixture.WithRoot(old))
	shown, err := setCA(t, o, state, func(c *api.CAConfig) { c.ForceRotate++ })
	if err != nil {
		t.Fatal(err)
	}
	if shown.GetRootCa().GetRootRotation() == nil || shown.GetRootCa().GetRootRotation().GetCaKey() != nil {
		t.Errorf("the answer shows %v", shown.GetRootCa())
	}
	ca := state.View().Cluster().GetRootCa()
	first, err := pki.Signer(ca)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := old.Verify(first.Intermediates, time.Now()); err != nil || first.Key == nil || string(ca.GetCaCert()) != string(old.CertPEM) {
		t.Errorf("the rotation is %v: %v", ca, err)
	}
	if ca.GetJoinTokens().GetWorker() != "w" {
		t.Error("the tokens changed before the root did")
	}
	// An update that says nothing new lets the rotation go on; another root replaces it.
	if _, err := setCA(t, o, state, func(*api.CAConfig) {}); err != nil {
		t.Fatal(err)
	}
	if now := state.View().Cluster().GetRootCa(); string(now.GetRootRotation().GetCaCert()) != string(first.CertPEM) {
		t.Error("an update without a word on the root replaced the rotation")
	}
	if _, err := setCA(t, o, state, func(c *api.CAConfig) { c.SigningCaCert, c.SigningCaKey = given.CertPEM, given.KeyPEM }); err != nil {
		t.Fatal(err)
	}
	ca = state.View().Cluster().GetRootCa()
	second, err := pki.Signer(ca)
	if err != nil || string(second.CertPEM) != string(given.CertPEM) {
		t.Fatalf("the rotation is to %s: %v", second.CertPEM, err)
	}
	if _, err := old.Verify(second.Intermediates, time.Now()); err != nil {
		t.Errorf("the second root is not signed by the original one: %v", err)
	}
	// The present root ends the rotation.
	if _, err := setCA(t, o, state, func(c *api.CAConfig) { c.SigningCaCert, c.SigningCaKey = old.CertPEM, old.KeyPEM }); err != nil {
		t.Fatal(err)
	}
	if ca := state.View().Cluster().GetRootCa(); ca.GetRootRotation() != nil || string(ca.GetCaKey()) != string(old.KeyPEM) {
		t.Errorf("the rotation was not ended: %v", ca)
	}
	if spec := state.View().Cluster().GetSpec().GetCaConfig(); spec.GetSigningCaKey() != nil || spec.GetSigningCaCert() != nil {
		t.Error("the spec keeps what was given to sign with")
	}
}

func TestRootWithoutItsKeyNeedsAnExternalCA(t *testing.T) {
	o, state := fixture.NewOps(t, nil, fixture.WithRoot(fixture.NewRoot(t)))
	_, err := setCA(t, o, state, func(c *api.CAConfig) { c.SigningCaCert = fixture.NewRoot(t).CertPEM })
	fixture.WantStatus(t, err, codes.InvalidArgument,
		"the swarm does not have the key of this root certificate: name an external CA with --external-ca")
	if state.View().Cluster().GetRootCa().GetRootRotation() != nil {
		t.Error("a rotation began all the same")
	}
}
