package upgrade

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// oldPulledImage is an image that 1.0.0 has pulled on a node that is low on space. That node is a swarm of its own, because
// it has a problem all the time.
type oldPulledImage struct {
	u, low *upgrade
	ref    string
	// due is when a node would have removed the image.
	due time.Time
}

func newOldPulledImage(t *testing.T, u *upgrade) *oldPulledImage {
	t.Helper()
	low := newUpgrade(t, u.old, 1, 0)
	low.UseSmallDisk(t, "m1")
	low.LoadImages(t)
	return &oldPulledImage{u: u, low: low, ref: low.PullVariant(t, "m1")}
}

func (p *oldPulledImage) mixed(t *testing.T) {
	t.Helper()
	p.u.wantSkepRefused("m1", "disk auto-prune on", "not all managers")
	p.low.upgradeNode("m1")
	p.due = time.Now().Add(2 * time.Minute)
}

func (p *oldPulledImage) upgraded(t *testing.T) {
	t.Helper()
	p.u.wantSkep("m1", "nodes defaults", "skep disk auto-prune on")
	time.Sleep(time.Until(p.due))
	p.low.WantProblem(t, "m1", time.Minute, "little space is left")
	p.low.Docker(t, "m1", "image", "inspect", p.ref)
	p.low.wantSkep("m1", "disk auto-prune on", "is on")
	harness.Eventually(t, time.Minute, "the removal is logged", func() error {
		return harness.Contains(p.low.DaemonLog(t, "m1"), "because space is low")
	})
	if left := p.low.Docker(t, "m1", "images", "--format", "{{.Repository}}:{{.Tag}}"); strings.Contains(left, p.ref) ||
		!strings.Contains(left, testimage.V1) {
		t.Errorf("the node has the images\n%s", left)
	}
}
