package upgrade

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// oldReplacedImages are images that 1.1.0 has loaded under one tag, on a node that is low on space. That node is a swarm of
// its own, because it has a problem all the time.
type oldReplacedImages struct {
	low *upgrade
	// replaced, revision and tagged are the IDs of the images.
	replaced, revision, tagged string
	// due is when auto-prune would have removed an image.
	due time.Time
}

func newOldReplacedImages(t *testing.T, u *upgrade) *oldReplacedImages {
	t.Helper()
	low := newUpgrade(t, u.old, 1, 0)
	low.UseSmallDisk(t, "m1")
	low.LoadImages(t)
	base := harness.SavedImage(t, low.Swarm, "m1")
	load := func() string {
		return low.LoadImage(t, "m1", "skep.test/release:1", harness.WithRandomLayer(t, base, 1<<20))
	}
	r := &oldReplacedImages{low: low}
	r.replaced, r.revision = load(), load()
	low.Docker(t, "m1", "service", "create", "--detach", "--name", "idle", "--replicas", "0", "skep.test/release:1")
	r.tagged = load()
	low.Docker(t, "m1", "service", "update", "--detach", "--image", "skep.test/release:1", "idle")
	return r
}

func (r *oldReplacedImages) mixed(t *testing.T) {
	t.Helper()
	r.low.upgradeNode("m1")
	r.due = time.Now().Add(2 * time.Minute)
}

func (r *oldReplacedImages) upgraded(t *testing.T) {
	t.Helper()
	time.Sleep(time.Until(r.due))
	r.low.wantSkep("m1", "disk auto-prune", "is on")
	r.low.Docker(t, "m1", "image", "inspect", r.replaced)
	r.low.wantSkep("m1", "nodes defaults --yes", "now has the defaults of 1.2")
	harness.Eventually(t, time.Minute, "the replaced image is removed", func() error {
		if left := r.low.Docker(t, "m1", "images", "--all", "--quiet", "--no-trunc"); strings.Contains(left, r.replaced) {
			return harness.Unexpected(left, nil)
		}
		return nil
	})
	r.low.wantSkep("m1", "disk prune", "removed 0 images")
	r.low.Docker(t, "m1", "image", "inspect", r.revision, r.tagged)
}
