package machines

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"log"
	"net"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/skep-dev/skep/e2e/testimage"
)

// pulledText is the content of the file /pulled.
const pulledText = "from the registry"

// servePulledImage serves the test image, with a layer that adds /pulled, on the host's loopback. It returns the registry
// and the image as a machine names them.
func servePulledImage(t *testing.T) (host, image string) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	saved := filepath.Join(t.TempDir(), "images.tar")
	check(testimage.Write(t.Context(), saved))
	tag, err := name.NewTag(testimage.V1)
	check(err)
	img, err := tarball.ImageFromPath(saved, &tag)
	check(err)
	var files bytes.Buffer
	w := tar.NewWriter(&files)
	check(w.WriteHeader(&tar.Header{Name: "pulled", Mode: 0o644, Size: int64(len(pulledText))}))
	_, err = io.WriteString(w, pulledText)
	check(errors.Join(err, w.Close()))
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(files.Bytes())), nil })
	check(err)
	img, err = mutate.AppendLayers(img, layer)
	check(err)

	server := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	t.Cleanup(server.Close)
	tag, err = name.NewTag(server.Listener.Addr().String() + "/pulled:1")
	check(err)
	check(remote.Write(tag, img))
	_, port, err := net.SplitHostPort(server.Listener.Addr().String())
	check(err)
	host = net.JoinHostPort("10.0.2.2", port) // QEMU's address for the host's loopback
	return host, host + "/pulled:1"
}
