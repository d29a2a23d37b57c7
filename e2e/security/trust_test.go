package security

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"

	"github.com/skep-dev/skep/e2e/harness"
)

// signedRegistry is a registry that every node of a swarm finds on its own loopback.
type signedRegistry struct {
	host string // as nodes name it
	door string // as the test reaches it
	base v1.Image
}

// push writes an image that differs from all others by a label, and returns its digest.
func (s *signedRegistry) push(t *testing.T, repository, label string) v1.Hash {
	t.Helper()
	f, err := s.base.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	f = f.DeepCopy()
	f.Config.Labels["ref"] = label
	img, err := mutate.ConfigFile(s.base, f)
	if err != nil {
		t.Fatal(err)
	}
	s.write(t, repository+":1", img)
	digest, err := img.Digest()
	if err != nil {
		t.Fatal(err)
	}
	return digest
}

func (s *signedRegistry) write(t *testing.T, ref string, img v1.Image) {
	t.Helper()
	tag, err := name.NewTag(s.door + "/" + ref)
	if err == nil {
		err = remote.Write(tag, img)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// sign puts a signature beside an image, as cosign does.
func (s *signedRegistry) sign(t *testing.T, repository string, digest v1.Hash, key *ecdsa.PrivateKey) {
	t.Helper()
	payload := fmt.Appendf(nil, `{"critical":{"identity":{"docker-reference":"%s/%s"},"image":{"docker-manifest-digest":"%s"},"type":"cosign `+
		`container image signature"},"optional":null}`,
		s.host, repository, digest)
	sum := sha256.Sum256(payload)
	signature, err := ecdsa.SignASN1(rand.Reader, key, sum[:])
	if err != nil {
		t.Fatal(err)
	}
	img, err := mutate.Append(empty.Image, mutate.Addendum{
		Layer:       static.NewLayer(payload, "application/vnd.dev.cosign.simplesigning.v1+json"),
		Annotations: map[string]string{"dev.cosignproject.cosign/signature": base64.StdEncoding.EncodeToString(signature)},
	})
	if err != nil {
		t.Fatal(err)
	}
	s.write(t, fmt.Sprintf("%s:%s-%s.sig", repository, digest.Algorithm, digest.Hex), img)
}

func publicKey(t *testing.T, file string) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKIXPublicKey(key.Public())
	if err == nil {
		err = os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// TestTrustedImages checks that under a signature rule, services and docker run reject images that are unsigned,
// signed with another key, or replaced since they were signed.
func TestTrustedImages(t *testing.T) {
	t.Parallel()
	const host = "127.0.0.1:5000"
	s := harness.NewSwarm(t, 1, 1)
	m, w := s.ByRole("manager")[0], s.ByRole("worker")[0]
	s.Docker(t, m, "load", "-i", harness.Images(t))
	inner := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	door := httptest.NewServer(inner)
	defer door.Close()
	var servers []*http.Server
	for _, node := range []string{m, w} {
		l, err := harness.ListenIn(t.Context(), s.Node(t, node).PID, host)
		if err != nil {
			t.Fatal(err)
		}
		server := &http.Server{Handler: inner}
		go func() { _ = server.Serve(l) }()
		t.Cleanup(func() { _ = server.Close() })
		servers = append(servers, server)
	}
	here := &signedRegistry{host: host, door: strings.TrimPrefix(door.URL, "http://"), base: harness.SavedImage(t, s, m)}
	file := filepath.Join(t.TempDir(), "cosign.pub")
	key, stranger := publicKey(t, file), publicKey(t, filepath.Join(t.TempDir(), "other.pub"))
	here.sign(t, "shop/signed", here.push(t, "shop/signed", "signed"), key)
	here.push(t, "shop/unsigned", "unsigned")
	here.sign(t, "shop/wrong", here.push(t, "shop/wrong", "wrong"), stranger)
	skep := func(args ...string) string {
		out, err := exec.CommandContext(t.Context(), harness.SkepBinary(t),
			append([]string{"-H", "unix://" + s.Node(t, m).Socket, "trust"}, args...)...).CombinedOutput()
		if err != nil {
			return string(out) + err.Error()
		}
		return string(out)
	}
	create := func(service, image string) error {
		_, err := s.TryDocker(t, time.Minute, m, "service", "create", "--quiet", "-d", "--name", service, "--replicas", "2",
			"--replicas-max-per-node", "1", "--restart-delay", "0s", host+"/shop/"+image+":1", "serve")
		return err
	}
	wantRefused := func(what string, err error, texts ...string) {
		t.Helper()
		for _, text := range append(texts, "rule "+host+"/shop/* refuses image "+host+"/shop/") {
			if err == nil || !strings.Contains(err.Error(), text) {
				t.Errorf("%s: %v, want %q", what, err, text)
			}
		}
	}

	if err := create("before", "unsigned"); err != nil {
		t.Fatal(err)
	}
	s.WantRunning(t, m, "before", 2, 30*time.Second)
	if out := skep("add", host+"/shop/*", "--key", file, "--dry-run"); !strings.Contains(out, "nothing was changed") ||
		!strings.Contains(out, "before: rule ") {
		t.Errorf("a trial says: %s", out)
	}
	if out := skep("ls"); !strings.Contains(out, "every image may run") {
		t.Errorf("the dry run changed something: %s", out)
	}
	if out := skep("add", host+"/shop/*", "--key", file); !strings.Contains(out, "cosign.pub (ECDSA P-256") {
		t.Fatalf("no rule: %s", out)
	}

	if err := create("signed", "signed"); err != nil {
		t.Fatal(err)
	}
	s.WantRunning(t, m, "signed", 2, 30*time.Second)
	s.Docker(t, m, "service", "create", "--quiet", "-d", "--no-resolve-image", "--replicas", "0", "--name", "floating", host+"/shop/signed:1")
	if image := s.Docker(t, m, "service", "inspect", "-f", "{{.Spec.TaskTemplate.ContainerSpec.Image}}",
		"floating"); !strings.Contains(image, "/shop/signed:1@sha256:") {
		t.Errorf("a service that names a tag only has no digest: %s", image)
	}
	wantRefused("an unsigned image", create("unsigned", "unsigned"), "service unsigned:", "it has no signature by cosign.pub", "skep trust rm")
	wantRefused("another key", create("wrong", "wrong"), "it is signed, but not by cosign.pub")
	if out := skep("check", host+"/shop/wrong:1"); !strings.Contains(out, "it is signed, but not by cosign.pub") {
		t.Errorf("check: %s", out)
	}
	for _, node := range []string{m, w} {
		if out, err := s.TryDocker(t, time.Minute, node, "run", "--rm", host+"/shop/signed:1", "exit", "0"); err != nil {
			t.Errorf("docker run on %s: %s, %v", node, out, err)
		}
		_, err := s.TryDocker(t, time.Minute, node, "run", "--rm", host+"/shop/wrong:1", "exit", "0")
		wantRefused("docker run on "+node, err, "it is signed, but not by cosign.pub")
	}

	// Replace the signed image with another one.
	here.push(t, "shop/signed", "replaced")
	wantRefused("a replaced image", create("replaced", "signed"), "it has no signature by cosign.pub")
	s.Docker(t, w, "pull", host+"/shop/signed:1")
	_, err := s.TryDocker(t, time.Minute, w, "run", "--rm", host+"/shop/signed:1", "exit", "0")
	wantRefused("docker run of a replaced image", err, "it has no signature by cosign.pub")

	// Running tasks continue, including those of the service that predates the rule. Its next task is pending with a
	// reason. That of a signed image starts although the registry is down.
	for _, server := range servers {
		_ = server.Close()
	}
	for _, service := range []string{"before", "signed"} {
		s.Docker(t, w, "rm", "-f", strings.Fields(s.Docker(t, w, "ps", "-q", "--filter", "name="+service))[0])
	}
	harness.Eventually(t, 30*time.Second, "the next task waits", func() error {
		if out := s.Docker(t, m, "service", "ps", "--no-trunc", "--filter", "desired-state=running", "--format", "{{.CurrentState}} {{.Error}}",
			"before"); !strings.Contains(out, "refuses image") {
			return harness.Unexpected(out, nil)
		}
		return nil
	})
	s.WantRunning(t, m, "signed", 2, 30*time.Second)
}
