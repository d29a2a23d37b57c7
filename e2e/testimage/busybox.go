package testimage

import (
	"archive/tar"
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// WriteBusybox writes an archive for `docker load` with an image like Docker Hub's busybox, under the given names.
// Third-party test suites expect it. It needs /bin/busybox.
func WriteBusybox(ctx context.Context, file string, refs ...string) error {
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return busyboxFS(ctx) })
	if err != nil {
		return fmt.Errorf("make layer: %w", err)
	}
	img, err := mutate.AppendLayers(empty.Image, layer)
	if err != nil {
		return fmt.Errorf("make image: %w", err)
	}
	config, err := img.ConfigFile()
	if err != nil {
		return fmt.Errorf("make image: %w", err)
	}
	config = config.DeepCopy()
	config.Architecture, config.OS = runtime.GOARCH, "linux"
	config.Config = v1.Config{Cmd: []string{"sh"}, Env: []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}}
	img, err = mutate.ConfigFile(img, config)
	if err != nil {
		return fmt.Errorf("make image: %w", err)
	}
	images := map[name.Tag]v1.Image{}
	for _, ref := range refs {
		tag, err := name.NewTag(ref)
		if err != nil {
			return fmt.Errorf("make image %s: %w", ref, err)
		}
		images[tag] = img
	}
	return tarball.MultiWriteToFile(file, images)
}

// busyboxFS returns a layer with busybox and all its applets.
func busyboxFS(ctx context.Context) (io.ReadCloser, error) {
	program, err := os.ReadFile("/bin/busybox")
	if err != nil {
		return nil, err
	}
	applets, err := exec.CommandContext(ctx, "/bin/busybox", "--list").Output()
	if err != nil {
		return nil, fmt.Errorf("list the applets of busybox: %w", err)
	}
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	add := func(h tar.Header, content string) {
		if err != nil {
			return
		}
		h.Size = int64(len(content))
		err = w.WriteHeader(&h)
		if err == nil {
			_, err = io.WriteString(w, content)
		}
	}
	for _, dir := range []string{"bin", "dev", "etc", "home", "proc", "root", "sbin", "sys", "usr", "usr/bin", "usr/sbin", "var", "var/www"} {
		add(tar.Header{Name: dir + "/", Typeflag: tar.TypeDir, Mode: 0o755}, "")
	}
	add(tar.Header{Name: "tmp/", Typeflag: tar.TypeDir, Mode: 0o1777}, "")
	add(tar.Header{Name: "bin/busybox", Mode: 0o755}, string(program))
	add(tar.Header{Name: "hello", Mode: 0o755}, "#!/bin/sh\necho hello\n") // which is all that hello-world has
	for applet := range strings.FieldsSeq(string(applets)) {
		if applet != "busybox" {
			add(tar.Header{Name: "bin/" + applet, Typeflag: tar.TypeLink, Linkname: "bin/busybox", Mode: 0o755}, "")
		}
	}
	add(tar.Header{Name: "etc/passwd", Mode: 0o644},
		"root:x:0:0:root:/root:/bin/sh\ndaemon:x:1:1:daemon:/usr/sbin:/bin/false\nnobody:x:65534:65534:nobody:/home:/bin/false\n")
	add(tar.Header{Name: "etc/group", Mode: 0o644}, "root:x:0:\ndaemon:x:1:\nnogroup:x:65534:\n")
	if err != nil {
		return nil, err
	}
	return io.NopCloser(&b), w.Close()
}
