package agent

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime/fake"
)

// trustManager is a manager that serves only trust rules.
type trustManager struct {
	grpc.ClientConnInterface

	answer *skepv1.AskTrustResponse
}

func (r *trustManager) Invoke(_ context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	if r.answer == nil {
		return model.Errorf(model.Unavailable, "no leader")
	}
	proto.Merge(reply.(proto.Message), r.answer)
	return nil
}

// signDigest signs an image with a new key, and returns that key's public half.
func signDigest(t *testing.T, digest string) (der, payload, signature []byte) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err = x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		t.Fatal(err)
	}
	payload = []byte(`{"critical":{"image":{"docker-manifest-digest":"` + digest + `"},"type":"cosign container image signature"}}`)
	sum := sha256.Sum256(payload)
	signature, err = ecdsa.SignASN1(rand.Reader, key, sum[:])
	if err != nil {
		t.Fatal(err)
	}
	return der, payload, signature
}

// Standalone containers are subject to the swarm's trust rules, or to the cached rules while no manager is reachable.
func TestTrust(t *testing.T) {
	engine := fake.New(fake.Config{Images: []fake.Image{{Ref: "registry.test/web:1"}, {Ref: "registry.test/other:1"}, {Ref: "busybox:1"}}})
	inspected, err := engine.InspectImage(t.Context(), "registry.test/web:1")
	if err != nil {
		t.Fatal(err)
	}
	_, digest, _ := strings.Cut(inspected.RepoDigests[0], "@")
	der, payload, signature := signDigest(t, digest)
	manager := new(trustManager)
	checks := new(Trust)
	check := func(when, image, want, refused string) {
		t.Helper()
		got, err := checks.Check(t.Context(), image)
		if got != want || (err == nil) != (refused == "") || err != nil && !strings.Contains(err.Error(), refused) {
			t.Errorf("%s, %s: %q, %v; want %q, %q", when, image, got, err, want, refused)
		}
	}
	check("in no swarm", "registry.test/web:1", "", "")
	a := New(Config{Engine: engine, Dir: t.TempDir(), Trust: checks, Log: slog.New(slog.DiscardHandler)})
	checks.bind(a)
	check("no rule was ever received", "registry.test/web:1", "", "")
	a.setConn(manager, "session")
	manager.answer = &skepv1.AskTrustResponse{
		Rules: []*skepv1.TrustRule{{Images: "registry.test/*", Keys: []*skepv1.TrustedKey{{Der: der, Name: "cosign.pub"}}}},
	}
	check("not signed", "registry.test/web:1", "", "it has no signature by cosign.pub")
	engine.Sign(digest, &skepv1.ImageSignature{Type: signatures.SimpleSigning, Payload: payload, Signature: signature})
	check("signed", "registry.test/web:1", digest, "")
	check("by its id", inspected.ID, digest, "")
	check("no rule", "busybox:1", "", "")
	check("absent", "registry.test/absent", "", "")

	manager.answer = nil // and the daemon restarts
	checks.bind(nil)
	checks.bind(a)
	check("remembered", "registry.test/web:1", digest, "")
	check("remembered", "registry.test/other:1", "", "it has no signature by cosign.pub")
	manager.answer = new(skepv1.AskTrustResponse)
	checks.bind(a)
	check("the rule is gone", "registry.test/other:1", "", "")
}

func TestTrustRetriesFailedWrite(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "missing")
	a := &Agent{cfg: Config{Dir: dir, Log: slog.New(slog.DiscardHandler)}}
	setRule := func(cache *skepv1.RememberedTrust) { cache.Rules = []*skepv1.TrustRule{{Images: "registry.test/*"}} }
	checks := new(Trust)
	if got := checks.change(a, setRule); len(got.GetRules()) != 1 {
		t.Fatalf("after a failed write the rules are %v, want the new one", got.GetRules())
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	checks.change(a, setRule) // a manager sends the same rules again
	if got := new(Trust).change(a, nil); len(got.GetRules()) != 1 {
		t.Errorf("after a restart the rules are %v, want the one that was set", got.GetRules())
	}
}
