package containerd_test

import (
	"archive/tar"
	"bytes"
	"io"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// addFile adds a layer with one file to an image.
func addFile(t *testing.T, img v1.Image, name, text string) v1.Image {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	if err := w.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: 0o644, Size: int64(len(text))}); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(w, text); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(b.Bytes())), nil })
	if err != nil {
		t.Fatal(err)
	}
	img, err = mutate.AppendLayers(img, layer)
	if err != nil {
		t.Fatal(err)
	}
	return img
}

// TestImageMounts shows a container the files of another image, which stays for as long as the container does.
func TestImageMounts(t *testing.T) {
	slow.Skip(t)
	b := newBench(t, nil).withBusybox(t)
	tools := addFile(t, addFile(t, busybox(t, v1.Config{}), "data/new", "new\n"), "opt/only", "only\n")
	if _, err := b.Load(t.Context(), archive(t, "tools:1", tools)); err != nil {
		t.Fatal(err)
	}
	at := func(target, subpath string) mount.Mount {
		m := mount.Mount{Type: mount.TypeImage, Source: "tools:1", Target: target}
		if subpath != "" {
			m.ImageOptions = &mount.ImageOptions{Subpath: subpath}
		}
		return m
	}
	host := container.HostConfig{
		Mounts: []mount.Mount{
			at("/all", ""), at("/some", "data"), at("/one", "opt"), at("/file", "data/new"),
			{Type: mount.TypeImage, Source: "busybox", Target: "/single"},
		},
	}
	const script = "cat /all/data/seed /some/new /one/only /file /single/data/seed; touch /all/x 2>&1 | grep -o Read-only; " +
		"touch /one/x 2>&1 | grep -o Read-only"
	id := b.run(t, &container.Config{Cmd: []string{"sh", "-c", script}}, &host)
	want := "from the image\nnew\nonly\nnew\nfrom the image\n" + strings.Repeat("Read-only\n", 2)
	if code := b.wait(t, id); code != 0 || b.logs(t, id) != want {
		t.Errorf("exit code %d, output %q", code, b.logs(t, id))
	}
	if _, err := b.RemoveImage(t.Context(), "tools:1", false); model.KindOf(err) != model.Conflict {
		t.Errorf("remove the image of a mount: %v", err)
	}
	if _, err := b.RemoveImage(t.Context(), "tools:1", true); err != nil {
		t.Error(err)
	}
	b.restart(t)
	if err := b.Start(t.Context(), id); err != nil {
		t.Fatal(err)
	}
	if code := b.wait(t, id); code != 0 || b.logs(t, id) != strings.Repeat(want, 2) {
		t.Errorf("again: exit code %d, output %q", code, b.logs(t, id))
	}
	for _, path := range []string{"/all/data/seed", "/some/new", "/one/only"} {
		if st, err := b.StatPath(t.Context(), id, path); err != nil || st.Size == 0 {
			t.Errorf("%s while the container does not run: %+v, %v", path, st, err)
		}
	}
	c, err := b.Inspect(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range c.Mounts {
		if m.Type != mount.TypeImage || m.RW || m.Name == "" {
			t.Errorf("inspect shows %+v", m)
		}
	}
}
