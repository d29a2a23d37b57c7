package ops

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/cfssl"
)

// rootChange is a planned change of the root CA. It is valid only while the root still equals from.
type rootChange struct {
	from, to *api.RootCA
}

// planRoot computes how an update changes the root CA, and has the current root cross-sign the
// new one of a rotation. That may involve an external CA, so it runs before the transaction.
// The zero rootChange changes nothing.
func (o *Ops) planRoot(ctx context.Context, req *api.UpdateClusterRequest) (rootChange, error) {
	cluster := o.state.Unscoped().View().Cluster()
	want := req.GetSpec().GetCaConfig()
	if cluster == nil || cluster.GetId() != req.GetClusterId() {
		return rootChange{}, model.NotFoundError("cluster", req.GetClusterId())
	}
	if err := cfssl.Check(want.GetExternalCas()); err != nil {
		return rootChange{}, err
	}
	if o.external == nil && len(want.GetExternalCas()) > 0 {
		return rootChange{}, model.Invalidf("this manager cannot use an external CA")
	}
	now := time.Now()
	plan, err := pki.PlanRoot(o.random, now, cluster.GetRootCa(), want)
	if err != nil || plan.Next == nil {
		return rootChange{}, err
	}
	present := cluster.GetRootCa().GetCaCert()
	for _, root := range plan.External {
		trusted, err := pki.ParseCerts(slices.Concat(present, root))
		if err != nil {
			return rootChange{}, err
		}
		if err := o.external.Reachable(ctx, cfssl.For(want.GetExternalCas(), present, root), trusted); err != nil {
			return rootChange{}, err
		}
	}
	if plan.To != nil {
		plan.Next.RootRotation.CrossSignedCaCert, err = o.crossSign(ctx, cluster.GetRootCa(), plan.To,
			want.GetExternalCas(), now)
		if err != nil {
			return rootChange{}, err
		}
	}
	return rootChange{from: cluster.GetRootCa(), to: plan.Next}, nil
}

// crossSign has a new root certified by the present one and checks the outcome.
func (o *Ops) crossSign(ctx context.Context, ca *api.RootCA, to *pki.Root, external []*api.ExternalCA, now time.Time) ([]byte, error) {
	present, err := pki.ParseRoot(ca.GetCaCert(), ca.GetCaKey())
	if err != nil {
		return nil, err
	}
	var cross []byte
	if present.Key != nil {
		cross, err = present.CrossSign(o.random, to.Certs[0])
	} else {
		cross, err = o.external.CrossSign(ctx, cfssl.For(external, ca.GetCaCert(), ca.GetCaCert()), present.Certs, to)
	}
	if err != nil {
		return nil, err
	}
	return cross, pki.CheckCross(present, to, cross, now)
}

// adoptRoot puts a planned root into a cluster, unless its root has changed meanwhile. The
// signing certificate and key are stored only in the root, never in the spec.
func adoptRoot(updated, old *api.Cluster, change rootChange) error {
	if ca := updated.Spec.GetCaConfig(); ca != nil {
		ca.SigningCaCert, ca.SigningCaKey = nil, nil
	}
	if change.to == nil {
		return nil
	}
	if !proto.Equal(old.GetRootCa(), change.from) {
		return model.ErrSequence
	}
	updated.RootCa = model.Clone(change.to)
	return nil
}
