package images

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/skep-dev/skep/internal/worker/runtime"
)

func TestAutoPrune(t *testing.T) {
	n, ctx, host := newNode(t), t.Context(), shop(t)
	repositories := map[string]string{} // by image ID
	pull := func(repository string) {
		t.Helper()
		if err := n.Pull(ctx, host+"/"+repository+":1", "", nil, func(runtime.Progress) {}); err != nil {
			t.Fatal(err)
		}
	}
	for _, repository := range []string{"referenced", "used", "tagged", "old", "new"} {
		ref, err := name.ParseReference(host + "/" + repository + ":1")
		if err != nil {
			t.Fatal(err)
		}
		img, id := newImage(t)
		if err := remote.Write(ref, img); err != nil {
			t.Fatal(err)
		}
		pull(repository)
		repositories[id] = repository
		if repository == "used" {
			n.users[id] = []User{{ID: id}}
		}
	}
	repositories[n.load(t, "loaded:1")], repositories[n.load(t, host+"/pushed:1")] = "loaded", "pushed"
	if err := errors.Join(n.Tag(ctx, host+"/tagged:1", host+"/tagged:keep"), n.Push(ctx, host+"/pushed:1", "", nil, nil)); err != nil {
		t.Fatal(err)
	}
	pull("pushed")

	var failure error
	n.KeepReferencedImages(func(context.Context, []string) ([]string, error) { return []string{host + "/referenced:1"}, failure })
	prune := func(room int, want ...string) {
		t.Helper()
		before := n.names(t)
		if err := n.AutoPrune(ctx, func() bool { return len(n.names(t)) > room }); !errors.Is(err, failure) {
			t.Fatal(err)
		}
		var removed []string
		for _, id := range slices.Sorted(maps.Keys(before)) {
			if n.names(t)[id] == nil {
				removed = append(removed, repositories[id])
			}
		}
		if diff := cmp.Diff(want, removed); diff != "" {
			t.Error(diff)
		}
	}
	prune(0) // all were just pulled
	n.now = func() time.Time { return time.Now().Add(time.Hour) }
	failure = errors.New("no leader")
	prune(0)
	failure = nil
	prune(6, "old")
	prune(0, "new")
}
