package upgrade

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// damagedCheckout is a stack whose image and volume 1.0.0 has made from a file with wrong bytes.
type damagedCheckout struct {
	*harness.Forge

	// committed is the SHA-256 that the file should have.
	committed string
}

const (
	bundleStack = `
services:
  web:
    build: .
    entrypoint: [sleep, "9999"]
    volumes: ["./www:/www"]
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: 1s}}
`
	bundleInImage  = "/library.bundle.min.js"
	bundleInVolume = "/www/library.bundle.min.js"
)

func newDamagedCheckout(t *testing.T, u *upgrade) damagedCheckout {
	t.Helper()
	raw := make([]byte, 650_000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(raw)
	base := hex.EncodeToString(raw)
	bundle := base[1000:2000] + base[:1000] + base[20_000:] // git sends it as a delta that copies backwards
	d := damagedCheckout{
		Forge:     harness.NewForge(t, &harness.Example{Swarm: u.Swarm, Dir: t.TempDir()}, u.NewExternalHost(t)),
		committed: fmt.Sprintf("%x", sha256.Sum256([]byte(bundle))),
	}
	url, credentials := d.ServeHTTPS(t)
	d.Push(t, "Vendor a library", "compose.yaml", bundleStack, "Dockerfile", "FROM IMAGE\nCOPY www/library.bundle.min.js /\n",
		"legacy/library.bundle.min.js", base, "www/library.bundle.min.js", bundle)
	u.lead("m1") // which keeps its build cache
	d.Sh(t, fmt.Sprintf("%s allow builds --stack shop; %[1]s git add shop %s%s", u.old, url, credentials))
	if d.isIntact(t, bundleInImage) || d.isIntact(t, bundleInVolume) {
		t.Fatal("the old program has not damaged the file")
	}
	return d
}

func (d damagedCheckout) isIntact(t *testing.T, path string) bool {
	t.Helper()
	return strings.Contains(d.Sh(t, "skep exec shop_web cat "+path+" | sha256sum"), d.committed)
}

func (d damagedCheckout) mixed(t *testing.T) {
	t.Helper()
	d.Want(t, "skep git sync shop", "deployed")
}

// upgraded follows the changelog.
func (d damagedCheckout) upgraded(t *testing.T) {
	t.Helper()
	commands := d.Commands(t, "CHANGELOG.md", "1.0.1")
	d.Want(t, "TMPDIR="+t.TempDir()+"; export TMPDIR\n"+commands, "not from git: www/library.bundle.min.js")
	if !d.isIntact(t, bundleInImage) {
		t.Error("the deployment has kept the damaged image")
	}
	d.Sh(t, "skep cp www/library.bundle.min.js shop_www:/library.bundle.min.js")
	if !d.isIntact(t, bundleInVolume) {
		t.Error("the volume is not repaired")
	}
	if out := d.Sh(t, "TMPDIR="+t.TempDir()+"; export TMPDIR\n"+commands); strings.Contains(out, "not from git:") {
		t.Error("an intact file is listed")
	}
	wantNoProblem(t, d.Swarm)
}
