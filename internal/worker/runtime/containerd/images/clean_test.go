package images

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// releasedNode has loaded several images under one tag.
type releasedNode struct {
	*node

	roles   map[string]string // by image ID
	failure error             // of the leader
}

func newReleasedNode(t *testing.T) *releasedNode {
	t.Helper()
	n := &releasedNode{node: newNode(t), roles: map[string]string{}}
	var referenced []string
	for _, role := range []string{"replaced", "pinned", "revision", "short ID", "container", "tagged"} {
		id := n.load(t, "app:1")
		ref, _ := n.pinned(t, "app:1")
		switch n.roles[id] = role; role {
		case "pinned":
			if err := n.PinImage(t.Context(), ref); err != nil {
				t.Fatal(err)
			}
		case "revision":
			_, digest, _ := strings.Cut(ref, "@")
			referenced = append(referenced, digest)
		case "short ID":
			referenced = append(referenced, docker.ShortID(id)+":latest")
		case "container":
			n.users[id] = []User{{ID: id}}
		}
	}
	other, archive := newNode(t), new(bytes.Buffer)
	id := other.load(t, "other:1")
	if err := other.Save(t.Context(), []string{id}, archive); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Load(t.Context(), archive); err != nil {
		t.Fatal(err)
	}
	n.roles[id] = "never tagged"
	n.KeepReferencedImages(func(context.Context, []string) ([]string, error) { return referenced, n.failure })
	return n
}

// wantRemoved checks which images are gone since its last call.
func (n *releasedNode) wantRemoved(t *testing.T, err error, want ...string) {
	t.Helper()
	if !errors.Is(err, n.failure) {
		t.Fatal(err)
	}
	left := n.names(t)
	var removed []string
	maps.DeleteFunc(n.roles, func(id, role string) bool {
		_, stays := left[id]
		if !stays {
			removed = append(removed, role)
		}
		return !stays
	})
	if slices.Sort(removed); !slices.Equal(want, removed) {
		t.Error(cmp.Diff(want, removed))
	}
}

func (n *releasedNode) pass(d time.Duration) {
	n.now = func() time.Time { return time.Now().Add(d) }
}

func TestCleanRemovesReplacedImages(t *testing.T) {
	n := newReleasedNode(t)
	clean := func(opts runtime.CleanOptions) error { _, _, err := n.CleanImages(t.Context(), opts); return err }
	idle, err := n.Idle(t.Context())
	count, size, dryErr := n.CleanImages(t.Context(), runtime.CleanOptions{DryRun: true})
	if count != 2 || idle.Local != int64(size) || idle.Pulled != 0 || idle.Kept == 0 || idle.Referenced == 0 {
		t.Errorf("a prune would remove %d images with %d bytes, of %+v", count, size, idle)
	}
	n.wantRemoved(t, errors.Join(err, dryErr))
	n.wantRemoved(t, clean(runtime.CleanOptions{KeepUntagged: true}))
	n.failure = errors.New("no leader")
	n.wantRemoved(t, clean(runtime.CleanOptions{}))
	n.failure = nil
	n.wantRemoved(t, clean(runtime.CleanOptions{}), "pinned", "replaced")
	n.pass(2 * deploying)
	n.wantRemoved(t, clean(runtime.CleanOptions{}), "never tagged")
}

func TestAutoPruneRemovesReplacedImages(t *testing.T) {
	n := newReleasedNode(t)
	prune := func() error { return n.AutoPrune(t.Context(), func() bool { return true }) }
	n.pass(2 * justPulled)
	n.failure = errors.New("no leader")
	n.wantRemoved(t, prune())
	n.failure = nil
	n.wantRemoved(t, prune(), "pinned", "replaced")
}

func TestImageThatIsTaggedDuringAPruneStays(t *testing.T) {
	n := newNode(t)
	old := n.load(t, "app:1")
	n.load(t, "app:1")
	n.KeepReferencedImages(func(ctx context.Context, _ []string) ([]string, error) { return nil, n.Tag(ctx, old, "app:old") })
	if count, _, err := n.CleanImages(t.Context(), runtime.CleanOptions{}); count != 0 || err != nil {
		t.Errorf("removed %d images: %v", count, err)
	}
}

func TestImageThatGetsAContainerDuringAPruneStays(t *testing.T) {
	n := newNode(t)
	id := n.load(t, "app:1")
	n.KeepReferencedImages(func(context.Context, []string) ([]string, error) {
		n.users = map[string][]User{id: {{ID: id}}}
		return nil, nil
	})
	if removed, _, err := n.PruneImages(t.Context(), runtime.PruneOptions{All: true}); len(removed) > 0 || err != nil {
		t.Errorf("removed %v: %v", removed, err)
	}
}
