package security

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/skep-dev/skep/e2e/harness"
)

// cosigner runs the real cosign in a node's network namespace, which has no route out of the test's swarm.
type cosigner struct {
	pid int
	dir string // of keys
}

func cosignProgram(t *testing.T, version string) string {
	t.Helper()
	path, err := filepath.Abs("../../bin/cosign/" + version + "/bin/cosign")
	if err == nil {
		_, err = os.Stat(path)
	}
	if err != nil {
		t.Skipf("needs cosign %s, which make e2e installs with micromamba: %v", version, err)
	}
	return path
}

func (c cosigner) run(t *testing.T, program string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "nsenter", append([]string{"--net", "--target", strconv.Itoa(c.pid), program}, args...)...)
	cmd.Dir, cmd.Env = c.dir, []string{"HOME=" + c.dir, "COSIGN_PASSWORD=", "COSIGN_YES=true", "COSIGN_EXPERIMENTAL=1"}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("cosign %s: %v\n%s", args, err, out)
	}
}

func (c cosigner) write(t *testing.T, file string, data []byte) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(c.dir, file), data, 0o600); err != nil {
		t.Fatal(err)
	}
}

// prepare writes the keys cosign.key and ed.key, a signing configuration without services, and a large SBOM.
func (c cosigner) prepare(t *testing.T, two, three string) {
	t.Helper()
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	c.write(t, "ed.pem", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	c.write(t, "sbom.json", []byte(`{"spdxVersion":"SPDX-2.3","comment":"`+strings.Repeat("package ", 40000)+`"}`))
	c.run(t, two, "import-key-pair", "--key", "ed.pem", "--output-key-prefix", "ed")
	c.run(t, three, "generate-key-pair")
	c.run(t, three, "signing-config", "create", "--out", "own.json")
}

// pushIndex writes an image for this platform and for linux/s390x, and returns the digest of the index.
func pushIndex(t *testing.T, ref string, base v1.Image) string {
	t.Helper()
	index := v1.ImageIndex(empty.Index)
	for _, arch := range []string{runtime.GOARCH, "s390x"} {
		f, err := base.ConfigFile()
		if err != nil {
			t.Fatal(err)
		}
		f = f.DeepCopy()
		f.Architecture, f.Config.Labels["ref"] = arch, ref
		img, err := mutate.ConfigFile(base, f)
		if err != nil {
			t.Fatal(err)
		}
		index = mutate.AppendManifests(index,
			mutate.IndexAddendum{Add: img, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: arch}}})
	}
	tag, err := name.NewTag(ref)
	if err == nil {
		err = remote.WriteIndex(tag, index)
	}
	digest, derr := index.Digest()
	if err != nil || derr != nil {
		t.Fatal(err, derr)
	}
	return digest.String()
}

// TestCosign checks that images signed by cosign 2 and 3 in each of their formats may run, also with --platform. An
// SBOM neither hides a signature nor counts as one.
func TestCosign(t *testing.T) {
	t.Parallel()
	two, three := cosignProgram(t, "2"), cosignProgram(t, "3")
	s := harness.NewSwarm(t, 1, 0)
	s.Docker(t, "m1", "load", "-i", harness.Images(t))
	base, node := harness.SavedImage(t, s, "m1"), s.Node(t, "m1")
	c := cosigner{pid: node.PID, dir: t.TempDir()}
	c.prepare(t, two, three)
	harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+node.Socket, "trust", "add", "*", "--key", c.dir+"/cosign.pub",
		"--key", c.dir+"/ed.pub")
	sign2 := []string{two, "sign", "--tlog-upload=false", "--key", "cosign.key"}
	sign3 := []string{three, "sign", "--signing-config", "own.json", "--key", "cosign.key"}
	attest := []string{
		three, "attest", "--signing-config", "own.json", "--key", "cosign.key", "--type", "spdxjson", "--predicate", "sbom.json",
	}
	for host, referrers := range map[string]bool{"127.0.0.1:5000": true, "127.0.0.1:5001": false} {
		inner := registry.New(registry.Logger(log.New(io.Discard, "", 0)), registry.WithReferrersSupport(referrers))
		door := httptest.NewServer(inner)
		t.Cleanup(door.Close)
		l, err := harness.ListenIn(t.Context(), node.PID, host)
		if err != nil {
			t.Fatal(err)
		}
		server := &http.Server{Handler: inner}
		go func() { _ = server.Serve(l) }()
		t.Cleanup(func() { _ = server.Close() })
		for repository, commands := range map[string][][]string{
			"two":       {sign2},
			"referrer":  {append(sign2, "--registry-referrers-mode=oci-1-1")},
			"ed25519":   {{two, "sign", "--tlog-upload=false", "--key", "ed.key"}},
			"three":     {attest, sign3},
			"only-sbom": {attest},
		} {
			image := host + "/" + repository
			digest := pushIndex(t, strings.TrimPrefix(door.URL, "http://")+"/"+repository+":1", base)
			for _, command := range commands {
				c.run(t, command[0], append(command[1:], image+"@"+digest)...)
			}
			wantSigned(t, s, image, digest, repository != "only-sbom")
		}
	}
}

func wantSigned(t *testing.T, s *harness.Swarm, image, digest string, signed bool) {
	t.Helper()
	for _, arch := range []string{"s390x", runtime.GOARCH} {
		_, err := s.TryDocker(t, time.Minute, "m1", "create", "--platform", "linux/"+arch, image+":1")
		refused := err != nil && strings.Contains(err.Error(), "it has no signature")
		// The check of the signature comes before that of the CPU architecture.
		if refused == signed || signed && err != nil && !strings.Contains(err.Error(), "is for linux/s390x") {
			t.Errorf("%s for %s: %v", image, arch, err)
		}
	}
	if got := s.Docker(t, "m1", "image", "inspect", "-f", "{{.RepoDigests}}", image+":1"); signed && !strings.Contains(got, image+"@"+digest) {
		t.Errorf("%s has the digests %s, want %s", image, got, digest)
	}
}
