package signatures_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/signatures"
	"github.com/skep-dev/skep/internal/control/insight"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/core/feature"
	core "github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// aKey returns a public key, and what signs the image of a digest with it.
func aKey(t *testing.T, name string) (*skepv1.TrustedKey, func(digest string) *skepv1.ImageSignatures) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		t.Fatal(err)
	}
	return &skepv1.TrustedKey{Der: der, Name: name}, func(digest string) *skepv1.ImageSignatures {
		payload := []byte(`{"critical":{"image":{"docker-manifest-digest":"` + digest + `"},"type":"cosign container image signature"}}`)
		sum := sha256.Sum256(payload)
		signature, err := ecdsa.SignASN1(rand.Reader, key, sum[:])
		if err != nil {
			t.Fatal(err)
		}
		return &skepv1.ImageSignatures{
			Digest: digest, Signatures: []*skepv1.ImageSignature{{Type: core.SimpleSigning, Payload: payload, Signature: signature}},
		}
	}
}

// TestTrust follows a rule about signatures through its life.
func TestTrust(t *testing.T) {
	newer := fixture.Node("new", api.NodeRole_MANAGER, api.NodeStatus_READY)
	newer.Description.Engine = &api.EngineDescription{Labels: map[string]string{feature.LevelLabel: "4"}}
	state := fixture.NewState(t, newer, fixture.Node("old", api.NodeRole_MANAGER, api.NodeStatus_READY))
	o, rules := ops.New(ops.Config{State: state, Membership: fixture.Members(nil)}), signatures.New(state, rand.Reader)
	ours, sign := aKey(t, "cosign.pub")
	next, signNext := aKey(t, "next.pub")
	digest := "sha256:" + strings.Repeat("1", 64)
	image := "registry.test/web:1@" + digest
	change := func(req *skepv1.ChangeTrustRequest) (*skepv1.ListTrustResponse, error) {
		req.Images = "registry.test/*"
		return rules.ChangeTrust(t.Context(), req)
	}
	create := func(name, image string) error {
		_, err := o.CreateService(t.Context(),
			&api.CreateServiceRequest{Spec: fixture.Spec(name, fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = image }))})
		return err
	}
	fixture.WantStatus(t, create("old", image), codes.OK, "")

	// A trial tells what would be refused, and changes nothing.
	list, err := change(&skepv1.ChangeTrustRequest{Keys: []*skepv1.TrustedKey{ours}, DryRun: true})
	if err != nil || len(list.GetRefused()) != 1 || list.GetRefused()[0].GetName() != "old" || len(list.GetRules()) != 1 {
		t.Fatalf("%v, %v", list, err)
	}
	if len(core.Rules(state.View())) != 0 {
		t.Fatal("the trial made a rule")
	}
	list, err = change(&skepv1.ChangeTrustRequest{Keys: []*skepv1.TrustedKey{ours}, Found: []*skepv1.ImageSignatures{sign(digest)}})
	if err != nil || len(list.GetRefused()) != 0 {
		t.Fatalf("%v, %v", list, err)
	}
	fixture.WantStatus(t, create("signed", image), codes.OK, "")
	fixture.WantStatus(t, create("elsewhere", "other.test/web"), codes.OK, "")
	fixture.WantStatus(t, create("tag", "registry.test/web:1"), codes.PermissionDenied,
		"service tag: rule registry.test/* refuses image registry.test/web:1: its digest is unknown…")
	replaced := "registry.test/web:1@sha256:" + strings.Repeat("2", 64)
	fixture.WantStatus(t, create("replaced", replaced), codes.PermissionDenied,
		"service replaced: rule registry.test/* refuses image "+replaced+": it has no signature by cosign.pub…")

	// Another key takes over. Then services whose images only the old one has signed can be scaled, not updated.
	_, err = change(&skepv1.ChangeTrustRequest{Keys: []*skepv1.TrustedKey{next}})
	if err != nil {
		t.Fatal(err)
	}
	list, err = change(&skepv1.ChangeTrustRequest{Change: skepv1.ChangeTrustRequest_REMOVE, Keys: []*skepv1.TrustedKey{{Name: "cosign.pub"}}})
	if err != nil || len(list.GetRefused()) != 2 {
		t.Fatalf("%v, %v", list, err)
	}
	update := func(edit func(*api.ServiceSpec)) error {
		stored := state.View().Service(state.View().IDByName(model.Services, "signed"))
		spec := model.Clone(stored.GetSpec())
		edit(spec)
		_, err := o.UpdateService(t.Context(),
			&api.UpdateServiceRequest{ServiceId: stored.GetId(), ServiceVersion: stored.GetMeta().GetVersion(), Spec: spec})
		return err
	}
	force := func(s *api.ServiceSpec) { s.Task.ForceUpdate++ }
	fixture.WantStatus(t, update(func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 3 }), codes.OK, "")
	fixture.WantStatus(t, update(force), codes.PermissionDenied,
		"service signed: rule registry.test/* refuses image "+image+": it is signed, but not by next.pub…")
	overview, err := insight.New(state, fixture.Members(nil)).Overview(t.Context(), new(skepv1.OverviewRequest))
	if err != nil || !strings.Contains(strings.Join(overview.GetProblems(), "\n"),
		"old, signed keep running, but new ones will not start: rule registry.test/* refuses") {
		t.Errorf("problems: %q, %v", overview.GetProblems(), err)
	}
	if _, err := rules.KeepSignatures(t.Context(), &skepv1.KeepSignaturesRequest{Found: signNext(digest)}); err != nil {
		t.Fatal(err)
	}
	fixture.WantStatus(t, update(force), codes.OK, "")

	_, err = change(&skepv1.ChangeTrustRequest{Change: skepv1.ChangeTrustRequest_REMOVE, Keys: []*skepv1.TrustedKey{{Name: "next.pub"}}})
	fixture.WantStatus(t, err, codes.FailedPrecondition, "this is the last key of the rule for registry.test/*…")
	_, err = change(&skepv1.ChangeTrustRequest{Change: skepv1.ChangeTrustRequest_REMOVE})
	fixture.WantStatus(t, err, codes.OK, "")
	fixture.WantStatus(t, create("tag", "registry.test/web:1"), codes.OK, "")
}
