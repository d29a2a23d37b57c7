package images

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"log"
	"log/slog"
	"net/http/httptest"
	"os"
	"path/filepath"
	goruntime "runtime"
	"slices"
	"strings"
	"testing"
	"time"

	api "github.com/containerd/containerd/api/services/introspection/v1"
	ctd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/introspection"
	"github.com/containerd/containerd/v2/core/metadata"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/plugins/content/local"
	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-containerregistry/pkg/name"
	fakeregistry "github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/moby/moby/api/types/events"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/ulikunitz/xz"
	"go.etcd.io/bbolt"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/records"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/registries"
)

// unpacked is a snapshotter to which every image has been unpacked already, in layers of 7 bytes: only
// root can unpack.
type unpacked struct{ snapshots.Snapshotter }

func (unpacked) Stat(_ context.Context, key string) (snapshots.Info, error) {
	return snapshots.Info{Name: key, Kind: snapshots.KindCommitted}, nil
}

func (unpacked) Prepare(context.Context, string, string, ...snapshots.Opt) ([]mount.Mount, error) {
	return nil, errdefs.ErrAlreadyExists
}

func (unpacked) Usage(context.Context, string) (snapshots.Usage, error) {
	return snapshots.Usage{Size: 7}, nil
}

// plugins is containerd's description of its snapshotter, without special capabilities.
type plugins struct{ introspection.Service }

func (plugins) Plugins(context.Context, ...string) (*api.PluginsResponse, error) {
	return &api.PluginsResponse{Plugins: []*api.Plugin{{ID: "overlayfs"}}}, nil
}

// node has images in containerd's own stores, within this process.
type node struct {
	*Store
	dir    string
	users  map[string][]User
	events []string
}

func newNode(t *testing.T) *node {
	t.Helper()
	return newNodeWith(t, unpacked{})
}

func newNodeWith(t *testing.T, snapshotter snapshots.Snapshotter) *node {
	t.Helper()
	dir := t.TempDir()
	blobs, err := local.NewStore(filepath.Join(dir, "content"))
	if err != nil {
		t.Fatal(err)
	}
	meta, err := bbolt.Open(filepath.Join(dir, "meta.db"), 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = meta.Close() })
	layers := map[string]snapshots.Snapshotter{"overlayfs": snapshotter}
	db := metadata.NewDB(meta, blobs, layers)
	if err := db.Init(t.Context()); err != nil {
		t.Fatal(err)
	}
	client, err := ctd.New("", ctd.WithServices(ctd.WithContentStore(db.ContentStore()), ctd.WithImageStore(metadata.NewImageStore(db)),
		ctd.WithLeasesService(metadata.NewLeaseManager(db)), ctd.WithSnapshotters(layers), ctd.WithIntrospectionService(plugins{})))
	if err != nil {
		t.Fatal(err)
	}
	kept, err := records.Open(dir, slog.New(slog.DiscardHandler), Unused(), Inventory())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = kept.Close() })
	n := &node{dir: dir, users: map[string][]User{}}
	n.Store = New(Config{
		Client: client, Namespace: "test", Snapshotter: "overlayfs", Users: func() map[string][]User { return n.users },
		Publish: func(m events.Message) { n.events = append(n.events, string(m.Action)) },
		Unused:  kept.Bucket(Unused()), Inventory: kept.Bucket(Inventory()), RemoveUnused: 2 * time.Hour,
		Registries: registries.New(func() registries.Settings { return registries.Settings{} }), Log: slog.New(slog.DiscardHandler),
	})
	return n
}

// newImage makes an image that differs from all others, and returns its id too.
func newImage(t *testing.T) (v1.Image, string) {
	t.Helper()
	layer, err := random.Layer(100, "application/vnd.docker.image.rootfs.diff.tar.gzip")
	if err != nil {
		t.Fatal(err)
	}
	img, err := mutate.AppendLayers(empty.Image, layer)
	if err != nil {
		t.Fatal(err)
	}
	f, err := img.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	f = f.DeepCopy()
	f.OS, f.Architecture = "linux", "amd64"
	img, err = mutate.ConfigFile(img, f)
	if err != nil {
		t.Fatal(err)
	}
	id, err := img.ConfigName()
	if err != nil {
		t.Fatal(err)
	}
	return img, id.String()
}

// load loads a new image under a name and returns its id.
func (n *node) load(t *testing.T, ref string) string {
	t.Helper()
	img, _ := newImage(t)
	return n.loadImage(t, ref, img)
}

// loadImage loads an image under a name, and returns its id.
func (n *node) loadImage(t *testing.T, ref string, img v1.Image) string {
	t.Helper()
	id, err := img.ConfigName()
	if err != nil {
		t.Fatal(err)
	}
	tag, err := name.NewTag(ref)
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if err := tarball.Write(tag, img, &b); err != nil {
		t.Fatal(err)
	}
	if refs, err := n.Load(t.Context(), &b); err != nil || len(refs) != 1 {
		t.Fatalf("%v, %v", refs, err)
	}
	return id.String()
}

// names returns the tags of all images, by id.
func (n *node) names(t *testing.T) map[string][]string {
	t.Helper()
	list, err := n.ListImages(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	out := map[string][]string{}
	for _, i := range list {
		out[i.ID] = i.RepoTags
	}
	return out
}

// An image is found by each of its names, and remains when another image takes its last one.
func TestNames(t *testing.T) {
	n := newNode(t)
	ctx := t.Context()
	first := n.load(t, "app:1")
	if err := n.Tag(ctx, "app:1", "registry.lan:5000/copy"); err != nil {
		t.Fatal(err)
	}
	for _, ref := range []string{"app:1", "docker.io/library/app:1", "registry.lan:5000/copy:latest", first, first[7:19]} {
		if i, err := n.InspectImage(ctx, ref); err != nil || i.ID != first || i.Size != 7 {
			t.Errorf("%s: %+v, %v", ref, i, err)
		}
	}
	if _, err := n.RemoveImage(ctx, "registry.lan:5000/copy", false); err != nil {
		t.Error(err)
	}
	second := n.load(t, "app:1")
	if d := cmp.Diff(map[string][]string{first: {}, second: {"app:1"}}, n.names(t)); d != "" {
		t.Error(d)
	}
	if err := n.Tag(ctx, first, "old"); err != nil {
		t.Error(err)
	}
	if d := cmp.Diff(map[string][]string{first: {"old:latest"}, second: {"app:1"}}, n.names(t)); d != "" {
		t.Error(d)
	}
	for ref, kind := range map[string]model.Kind{"Not A Ref": model.Invalid, "a@sha256:" + strings.Repeat("a", 64): model.Invalid} {
		if err := n.Tag(ctx, "app:1", ref); model.KindOf(err) != kind {
			t.Errorf("%s: %v", ref, err)
		}
	}
	if _, err := n.InspectImage(ctx, "absent"); model.KindOf(err) != model.NotFound || err.Error() != "No such image: absent" {
		t.Errorf("%v", err)
	}
}

// TestBuiltTwice: builds of the same image make an index each, and buildx calls the image by the index's digest.
func TestBuiltTwice(t *testing.T) {
	n := newNode(t)
	ctx := t.Context()
	id := n.load(t, "app:1")
	base, err := n.Resolve(n.ns(ctx), "app:1")
	if err != nil {
		t.Fatal(err)
	}
	var built []string
	for _, name := range []string{"docker.io/library/app:2", "docker.io/library/app:3", danglingName + "@sha256:" + strings.Repeat("0", 64)} {
		index, err := n.writeJSON(n.ns(ctx), ocispec.MediaTypeImageIndex, ocispec.Index{
			Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageIndex,
			Manifests: []ocispec.Descriptor{base.target}, Annotations: map[string]string{"build": name},
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := n.Built(ctx, name, index); err != nil {
			t.Fatal(err)
		}
		built = append(built, index.Digest.String())
	}
	for _, ref := range built {
		if i, err := n.InspectImage(ctx, ref); err != nil || i.ID != id || i.Descriptor.Digest.String() != ref {
			t.Errorf("%s: %+v, %v", ref, i, err)
		}
	}
	if _, err := n.RemoveImage(ctx, built[1], false); err != nil {
		t.Error(err)
	}
	if d := cmp.Diff(map[string][]string{id: {"app:1", "app:2"}}, n.names(t)); d != "" {
		t.Error(d)
	}
	if _, _, err := n.PruneImages(ctx, runtime.PruneOptions{}); err != nil {
		t.Error(err)
	}
	if _, err := n.InspectImage(ctx, built[2]); model.KindOf(err) != model.NotFound {
		t.Errorf("a build without a name, after a prune: %v", err)
	}
	if d := cmp.Diff(map[string][]string{id: {"app:1", "app:2"}}, n.names(t)); d != "" {
		t.Error(d)
	}
}

// A digest in one repository does not name the same image in another.
func TestRemoveByDigest(t *testing.T) {
	n := newNode(t)
	ctx := t.Context()
	id := n.load(t, "app:1")
	for _, name := range []string{"copy:1", "copy:2"} {
		if err := n.Tag(ctx, "app:1", name); err != nil {
			t.Fatal(err)
		}
	}
	i, err := n.InspectImage(ctx, "copy:1")
	if err != nil {
		t.Fatal(err)
	}
	at := slices.IndexFunc(i.RepoDigests, func(d string) bool { return strings.HasPrefix(d, "copy@") })
	if at < 0 {
		t.Fatalf("no digest of copy in %v", i.RepoDigests)
	}
	if _, err := n.RemoveImage(ctx, i.RepoDigests[at], false); err != nil {
		t.Error(err)
	}
	if d := cmp.Diff(map[string][]string{id: {"app:1"}}, n.names(t)); d != "" {
		t.Error(d)
	}
}

// An image's users determine whether it can be removed.
func TestRemoval(t *testing.T) {
	n := newNode(t)
	ctx := t.Context()
	stopped, running, idle := n.load(t, "stopped"), n.load(t, "running"), n.load(t, "idle")
	n.users = map[string][]User{stopped: {{ID: strings.Repeat("1", 64)}}, running: {{ID: strings.Repeat("2", 64), Running: true}}}
	for _, c := range []struct {
		ref   string
		force bool
		want  string
	}{
		{stopped, false, "must be forced"},
		{"stopped", false, "must force"},
		{running, true, "cannot be forced"},
	} {
		if _, err := n.RemoveImage(ctx, c.ref, c.force); model.KindOf(err) != model.Conflict || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s, force %v: %v", c.ref, c.force, err)
		}
	}
	if gone, err := n.RemoveImage(ctx, "stopped", true); err != nil || len(gone) != 1 || gone[0].Untagged != "stopped:latest" {
		t.Errorf("%+v, %v", gone, err)
	}
	if gone, freed, err := n.PruneImages(ctx, runtime.PruneOptions{All: true}); err != nil || freed != 7 || len(gone) != 2 ||
		gone[1].Deleted != idle {
		t.Errorf("%+v, %d bytes, %v", gone, freed, err)
	}
	if d := cmp.Diff(map[string][]string{stopped: {}, running: {"running:latest"}}, n.names(t)); d != "" {
		t.Error(d)
	}
}

// shop serves an empty registry on loopback.
func shop(t *testing.T) string {
	t.Helper()
	s := httptest.NewServer(fakeregistry.New(fakeregistry.Logger(log.New(io.Discard, "", 0))))
	t.Cleanup(s.Close)
	return strings.TrimPrefix(s.URL, "http://")
}

// A pushed image can be pulled, and only such images are removed when unused.
func TestRegistry(t *testing.T) {
	n := newNode(t)
	ctx := t.Context()
	host := shop(t)
	ref, err := name.ParseReference(host + "/pulled:1")
	if err != nil {
		t.Fatal(err)
	}
	img, pulled := newImage(t)
	if err := remote.Write(ref, img); err != nil {
		t.Fatal(err)
	}
	var last string
	if err := n.Pull(ctx, ref.String(), "", nil, func(p runtime.Progress) { last = p.Status }); err != nil {
		t.Fatal(err)
	}
	if last != "Status: Downloaded newer image for "+ref.String() {
		t.Errorf("%q", last)
	}
	loaded := n.load(t, host+"/mine:1")
	if err := n.Push(ctx, host+"/mine:1", "", nil, nil); err != nil {
		t.Error(err)
	}
	if d, err := n.Distribution(ctx, host+"/mine:1", nil); err != nil || len(d.Platforms) != 1 || d.Platforms[0].OS != "linux" {
		t.Errorf("%+v, %v", d, err)
	}
	if err := n.Pull(ctx, host+"/absent", "", nil, nil); model.KindOf(err) != model.NotFound ||
		!strings.Contains(err.Error(), "manifest unknown") {
		t.Errorf("%v", err)
	}
	n.users[pulled] = []User{{ID: strings.Repeat("1", 64)}}
	for hour, want := range []map[string][]string{
		{pulled: {ref.String()}, loaded: {host + "/mine:1"}}, // has a container
		{pulled: {ref.String()}, loaded: {host + "/mine:1"}}, // has had none for an hour
		{loaded: {host + "/mine:1"}},
	} {
		if err := n.countUnused(ctx, time.Hour); err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff(want, n.names(t)); d != "" {
			t.Errorf("after %d hours: %s", hour+1, d)
		}
		clear(n.users)
	}
}

// Images that deployments built are removed once nothing refers to them. Those that only inherit the label stay.
func TestBuiltImagesExpire(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	n.cfg.RemoveUnused = 0
	built := func(tag, label string) string {
		img, _ := newImage(t)
		img, err := mutate.Config(img, v1.Config{Labels: map[string]string{imagespec.BuiltAsLabel: label}})
		if err != nil {
			t.Fatal(err)
		}
		return n.loadImage(t, tag, img)
	}
	old, needed, child, loaded := built("web:1", "web:1"), built("web:2", "web:2"), built("debug:1", "web:1"), n.load(t, "mine:1")
	kept := map[string][]string{old: {"web:1"}, needed: {"web:2"}, child: {"debug:1"}, loaded: {"mine:1"}}
	var failure error
	n.KeepReferencedImages(func(context.Context, []string) ([]string, error) { return []string{"web:2"}, failure })
	pass := func(d time.Duration) {
		t.Helper()
		if err := n.countUnused(ctx, d); err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff(kept, n.names(t)); d != "" {
			t.Error(d)
		}
	}
	pass(keepBuilt - time.Hour)
	failure = errors.New("no leader")
	pass(time.Hour)
	failure = nil
	delete(kept, old)
	pass(time.Hour)
}

// Without a tag, all tags of a repository are transferred.
func TestAllTags(t *testing.T) {
	n := newNode(t)
	host := shop(t)
	one, two := n.load(t, host+"/app:1"), n.load(t, host+"/app:2")
	n.load(t, host+"/app2:1")
	if err := n.PushAll(t.Context(), host+"/app", "", nil, nil); err != nil {
		t.Fatal(err)
	}
	if err := n.PushAll(t.Context(), host+"/absent", "", nil, nil); err == nil ||
		err.Error() != "An image does not exist locally with the tag: "+host+"/absent" {
		t.Error(err)
	}
	other := newNode(t)
	if err := other.PullAll(t.Context(), host+"/app", "", nil, nil); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(map[string][]string{one: {host + "/app:1"}, two: {host + "/app:2"}}, other.names(t)); d != "" {
		t.Error(d)
	}
	if err := other.PullAll(t.Context(), host+"/app2", "", nil, nil); model.KindOf(err) != model.NotFound {
		t.Error(err)
	}
}

// An archive contains everything needed to load the image elsewhere.
func TestSaveAndLoad(t *testing.T) {
	from, to := newNode(t), newNode(t)
	id := from.load(t, "app:1")
	var b bytes.Buffer
	if err := from.Save(t.Context(), []string{"app:1"}, &b); err != nil {
		t.Fatal(err)
	}
	if refs, err := to.Load(t.Context(), &b); err != nil || !cmp.Equal(refs, []string{"app:1"}) {
		t.Errorf("%v, %v", refs, err)
	}
	if d := cmp.Diff(map[string][]string{id: {"app:1"}}, to.names(t)); d != "" {
		t.Error(d)
	}
	if _, err := to.Load(t.Context(), strings.NewReader("no archive")); model.KindOf(err) != model.Invalid {
		t.Errorf("rubbish: %v", err)
	}
	if err := to.Save(t.Context(), []string{"absent"}, &b); model.KindOf(err) != model.NotFound {
		t.Errorf("no image: %v", err)
	}
}

// Whichever byte of an archive is changed, either the loaded image can be saved again or nothing is loaded.
func TestDamagedArchive(t *testing.T) {
	from, to := newNode(t), newNode(t)
	from.load(t, "app:1")
	had := to.load(t, "app:1")
	var plain, packed bytes.Buffer
	if err := from.Save(t.Context(), []string{"app:1"}, &plain); err != nil {
		t.Fatal(err)
	}
	w, err := xz.NewWriter(&packed)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write(plain.Bytes()); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	for name, whole := range map[string][]byte{"tar": plain.Bytes(), "tar.xz": packed.Bytes()} {
		refused := 0
		for at := 0; at < len(whole); at += len(whole)/20 + 1 {
			damaged := bytes.Clone(whole)
			damaged[at] ^= 1
			refs, err := to.Load(t.Context(), bytes.NewReader(damaged))
			if err != nil {
				refused++
				if got := to.names(t); !cmp.Equal(got, map[string][]string{had: {"app:1"}}) {
					t.Fatalf("%s, byte %d: %v; images are %v", name, at, err, got)
				}
				continue
			}
			if err := to.Save(t.Context(), refs, io.Discard); err != nil {
				t.Errorf("%s, byte %d: %v", name, at, err)
			}
			to = newNode(t)
			had = to.load(t, "app:1")
		}
		if refused == 0 {
			t.Errorf("%s: no damage is noticed", name)
		}
	}
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	if _, err := z.Write(plain.Bytes()); err != nil {
		t.Fatal(err)
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	zipped.Write(make([]byte, 512)) // as tapes and some programs leave it
	if refs, err := to.Load(t.Context(), &zipped); err != nil || !cmp.Equal(refs, []string{"app:1"}) {
		t.Errorf("padded: %v, %v", refs, err)
	}
	if refs, err := to.Load(t.Context(), &packed); err != nil || !cmp.Equal(refs, []string{"app:1"}) {
		t.Errorf("%v, %v", refs, err)
	}
}

// A node uses its own platform of a multi-platform image. An image for other platforms only is rejected with their
// names.
func TestPlatforms(t *testing.T) {
	n := newNode(t)
	host := shop(t)
	other, own := "s390x", goruntime.GOARCH
	images := map[string]v1.Image{}
	for _, arch := range []string{other, own} {
		img, _ := newImage(t)
		f, err := img.ConfigFile()
		if err != nil {
			t.Fatal(err)
		}
		f = f.DeepCopy()
		f.Architecture = arch
		images[arch], err = mutate.ConfigFile(img, f)
		if err != nil {
			t.Fatal(err)
		}
	}
	push := func(repository string, archs ...string) string {
		ref, err := name.ParseReference(host + "/" + repository + ":1")
		if err != nil {
			t.Fatal(err)
		}
		index := v1.ImageIndex(empty.Index)
		for _, arch := range archs {
			index = mutate.AppendManifests(index,
				mutate.IndexAddendum{Add: images[arch], Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: arch}}})
		}
		if err := remote.WriteIndex(ref, index); err != nil {
			t.Fatal(err)
		}
		return ref.String()
	}
	many := push("many", other, own)
	if err := n.Pull(t.Context(), many, "", nil, nil); err != nil {
		t.Fatal(err)
	}
	id, err := images[own].ConfigName()
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(map[string][]string{id.String(): {many}}, n.names(t)); d != "" {
		t.Error(d)
	}
	// An explicit platform yields that platform's image or an error, never the host's.
	if err := n.Pull(t.Context(), many, "linux/"+other, nil, nil); err != nil {
		t.Fatal(err)
	}
	asked, err := n.Resolve(n.ns(t.Context()), many)
	if err != nil || asked.Config.Architecture != other {
		t.Errorf("%+v, %v", asked, err)
	}
	if err := errors.Join(asked.For(many, ""), asked.For(many, "linux/"+other)); err != nil {
		t.Error(err)
	}
	if err := asked.For(many, "linux/"+own); model.KindOf(err) != model.NotFound ||
		err.Error() != "image with reference "+many+" was found but does not provide the specified platform (linux/"+own+")" {
		t.Error(err)
	}
	if err := n.Pull(t.Context(), many, "linux/riscv64", nil, nil); model.KindOf(err) != model.NotFound ||
		!strings.Contains(err.Error(), "no matching manifest for linux/riscv64 in the manifest list entries") {
		t.Error(err)
	}
	if err := n.Pull(t.Context(), many, "linux/a/b/c", nil, nil); model.KindOf(err) != model.Invalid {
		t.Error(err)
	}
	if err := n.Push(t.Context(), many, "linux/riscv64", nil, nil); model.KindOf(err) != model.NotFound {
		t.Error(err)
	}
	if err := n.Push(t.Context(), many, "linux/"+other, nil, nil); err != nil {
		t.Error(err)
	}
	wantForeign := func(ref string, err error) {
		t.Helper()
		if want := "image " + ref + " is for linux/" + other + ", and this machine is linux/" + own; err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%v, not %s", err, want)
		}
	}
	push("many", other, own)
	if err := n.Pull(t.Context(), many, "", nil, nil); err != nil {
		t.Fatal(err)
	}
	foreign := push("foreign", other)
	wantForeign(foreign, n.Pull(t.Context(), foreign, "", nil, nil))
	// An image without an index can be pulled, for hosts that emulate its architecture.
	single, err := name.ParseReference(host + "/single:1")
	if err != nil {
		t.Fatal(err)
	}
	if err := remote.Write(single, images[other]); err != nil {
		t.Fatal(err)
	}
	if err := n.Pull(t.Context(), single.String(), "", nil, nil); err != nil {
		t.Fatal(err)
	}
	for ref, translators := range map[string]string{single.String(): t.TempDir(), many: t.TempDir()} {
		i, err := n.Resolve(n.ns(t.Context()), ref)
		if err != nil {
			t.Fatal(err)
		}
		if err := i.runs(ref, translators); ref == many && err != nil {
			t.Error(err)
		} else if ref != many {
			wantForeign(ref, err)
		}
		if err := os.WriteFile(filepath.Join(translators, "qemu-"+other), []byte("enabled\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := i.runs(ref, translators); err != nil {
			t.Error(err)
		}
	}
}

// TestPruneCountsLayersOnce: a layer counts when its last image goes, and not while another image has it.
func TestPruneCountsLayersOnce(t *testing.T) {
	n := newNode(t)
	base, _ := newImage(t)
	var ids []string
	for _, ref := range []string{"app:1", "app:2", "app:3"} {
		layer, err := random.Layer(100, "application/vnd.docker.image.rootfs.diff.tar.gzip")
		if err != nil {
			t.Fatal(err)
		}
		img, err := mutate.AppendLayers(base, layer)
		if err != nil {
			t.Fatal(err)
		}
		id, err := img.ConfigName()
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, id.String())
		tag, err := name.NewTag(ref)
		if err != nil {
			t.Fatal(err)
		}
		var b bytes.Buffer
		if err := tarball.Write(tag, img, &b); err != nil {
			t.Fatal(err)
		}
		if _, err := n.Load(t.Context(), &b); err != nil {
			t.Fatal(err)
		}
	}
	n.users = map[string][]User{ids[2]: {{ID: strings.Repeat("1", 64)}}}
	for _, what := range []string{"the top layers of two images", "both layers of the last image"} {
		if _, freed, err := n.PruneImages(t.Context(), runtime.PruneOptions{All: true}); err != nil || freed != 2*7 {
			t.Errorf("%s: freed %d bytes, want 14: %v", what, freed, err)
		}
		n.users = nil
	}
}
