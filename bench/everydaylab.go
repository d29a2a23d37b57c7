package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/e2e/testimage"
)

const (
	treeBytes = 85_000_000
	// registryAddr is on the loopback device of each engine's network namespace.
	registryAddr = "127.0.0.1:5000"
	pulledImage  = registryAddr + "/tree"
)

// everydayLab holds the engines, servers and inputs of the everyday operations.
type everydayLab struct {
	dir, buildx string
	engines     []*engine
	servers     []*http.Server
	// tree, archive and stream are files: a file system, an image with it as its layer, and streamBytes of zeros.
	tree, archive, stream string
	// context is the directory that is built.
	context string
	// plain is the file system without its first file, which makes it unique; packed is the same, compressed.
	plain, packed []byte
	// served is the content of the registry: []byte by tag or digest.
	served sync.Map
}

func (b *bench) newEverydayLab(ctx context.Context) (*everydayLab, error) {
	dir := filepath.Join(b.work, "everyday")
	l := &everydayLab{
		dir: dir, buildx: filepath.Join(b.bin, "clients/bin/docker-buildx"), context: filepath.Join(dir, "context"),
		tree: filepath.Join(dir, "tree.tar"), archive: filepath.Join(dir, "image.tar"), stream: filepath.Join(dir, "stream"),
	}
	out, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return nil, fmt.Errorf("go env GOROOT: %w", err)
	}
	goroot := strings.TrimSpace(string(out))
	l.plain, err = packTree(os.DirFS(goroot))
	if err != nil {
		return nil, fmt.Errorf("pack %s: %w", goroot, err)
	}
	l.packed = gzipped(l.plain)
	l.serveImage("saved")
	dockerfile := "FROM " + testimage.V1 + "\nCOPY src /src\nRUN cat /src/*.go > /all\nCMD [\"/all\"]\n"
	return l, errors.Join(
		os.CopyFS(filepath.Join(l.context, "src"), os.DirFS(filepath.Join(goroot, "src/net"))),
		os.WriteFile(filepath.Join(l.context, "Dockerfile"), []byte(dockerfile), 0o644),
		os.WriteFile(l.tree, slices.Concat(uniqueFile(), l.plain), 0o644),
		os.WriteFile(l.stream, nil, 0o644), os.Truncate(l.stream, streamBytes),
		l.serveClientAlone(ctx))
}

// packTree returns treeBytes of a Go installation as a tar archive. Like a distribution's base image, it is half
// programs and half thousands of small files, and gzip shrinks it to a third.
func packTree(goroot fs.FS) ([]byte, error) {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for i, dir := range []string{"pkg/tool", "src"} {
		err := fs.WalkDir(goroot, dir, func(name string, d fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case b.Len() >= treeBytes*(i+1)/2:
				return fs.SkipAll
			case name == "src/cmd":
				return fs.SkipDir
			case d.IsDir():
				return w.WriteHeader(&tar.Header{Name: name + "/", Typeflag: tar.TypeDir, Mode: 0o755})
			}
			data, err := fs.ReadFile(goroot, name)
			return errors.Join(err, addFile(w, name, data))
		})
		if err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return b.Bytes(), err
}

func addFile(w *tar.Writer, name string, data []byte) error {
	if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(data))}); err != nil {
		return err
	}
	_, err := w.Write(data)
	return err
}

// uniqueFile returns the beginning of a tar archive: a file with random content, always of the same size.
func uniqueFile() []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	_, _ = addFile(w, "unique", []byte(rand.Text())), w.Flush() // a buffer takes everything
	return b.Bytes()
}

func gzipped(data []byte) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = w.Write(data) // a buffer takes everything
	_ = w.Close()
	return b.Bytes()
}

func mustJSON(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return b
}

// newImage returns the manifest and the blobs of an image with the tree that no engine has seen.
func (l *everydayLab) newImage() (ocispec.Descriptor, ocispec.Manifest, map[digest.Digest][]byte) {
	blobs := map[digest.Digest][]byte{}
	add := func(mediaType string, data []byte) ocispec.Descriptor {
		d := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(data), Size: int64(len(data))}
		blobs[d.Digest] = data
		return d
	}
	first := uniqueFile()
	manifest := ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest,
		Layers: []ocispec.Descriptor{add(ocispec.MediaTypeImageLayerGzip, slices.Concat(gzipped(first), l.packed))},
		Config: add(ocispec.MediaTypeImageConfig, mustJSON(ocispec.Image{
			Platform: ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH},
			RootFS:   ocispec.RootFS{Type: "layers", DiffIDs: []digest.Digest{digest.FromBytes(slices.Concat(first, l.plain))}},
		})),
	}
	return add(manifest.MediaType, mustJSON(manifest)), manifest, blobs
}

func (l *everydayLab) renewTree(int) error {
	f, err := os.OpenFile(l.tree, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(uniqueFile())
	return errors.Join(err, f.Close())
}

// renewArchive writes a new image as `docker save` of Docker Engine 29 does.
func (l *everydayLab) renewArchive(round int) error {
	target, manifest, blobs := l.newImage()
	name := fmt.Sprint("docker.io/library/loaded:", round)
	target.Annotations = map[string]string{"io.containerd.image.name": name}
	file := func(d digest.Digest) string { return "blobs/sha256/" + d.Encoded() }
	files := map[string][]byte{
		"oci-layout": mustJSON(ocispec.ImageLayout{Version: ocispec.ImageLayoutVersion}),
		"index.json": mustJSON(ocispec.Index{Versioned: manifest.Versioned, Manifests: []ocispec.Descriptor{target}}),
		"manifest.json": mustJSON([]map[string]any{
			{"Config": file(manifest.Config.Digest), "RepoTags": []string{name}, "Layers": []string{file(manifest.Layers[0].Digest)}},
		}),
	}
	for d, data := range blobs {
		files[file(d)] = data
	}
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if err := addFile(w, name, files[name]); err != nil {
			return err
		}
	}
	return errors.Join(w.Close(), os.WriteFile(l.archive, b.Bytes(), 0o644))
}

// publish puts a new image into the registry, tagged with the round.
func (l *everydayLab) publish(round int) error {
	l.serveImage(fmt.Sprint(round))
	return nil
}

func (l *everydayLab) serveImage(tag string) {
	target, _, blobs := l.newImage()
	for d, data := range blobs {
		l.served.Store(d.String(), data)
	}
	l.served.Store(tag, blobs[target.Digest])
}

// registry answers pulls from memory, so that it takes little of the CPUs that it shares with the engine.
func (l *everydayLab) registry() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v2/{$}", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /v2/tree/{kind}/{ref}", func(w http.ResponseWriter, r *http.Request) {
		found, _ := l.served.Load(r.PathValue("ref"))
		data, ok := found.([]byte)
		if !ok || r.PathValue("kind") == "referrers" {
			http.NotFound(w, r)
			return
		}
		if r.PathValue("kind") == "manifests" {
			w.Header().Set("Content-Type", ocispec.MediaTypeImageManifest)
			w.Header().Set("Docker-Content-Digest", digest.FromBytes(data).String())
		}
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(data))
	})
	return mux
}

// add gives an engine the registry and a client configuration with buildx.
func (l *everydayLab) add(ctx context.Context, e *engine) error {
	l.engines = append(l.engines, e)
	plugins := filepath.Join(e.dir, "client", "cli-plugins")
	if err := errors.Join(os.MkdirAll(plugins, 0o755), os.Symlink(l.buildx, filepath.Join(plugins, "docker-buildx"))); err != nil {
		return err
	}
	ns, err := netns.GetFromName(e.netns)
	if err != nil {
		return err
	}
	defer ns.Close()
	return inNS(ns, func() error { return l.serve(ctx, "tcp", registryAddr, l.registry()) })
}

func (l *everydayLab) serve(ctx context.Context, network, addr string, h http.Handler) error {
	listener, err := new(net.ListenConfig).Listen(ctx, network, addr)
	if err != nil {
		return err
	}
	s := &http.Server{Handler: h, ReadHeaderTimeout: time.Minute}
	l.servers = append(l.servers, s)
	go func() { _ = s.Serve(listener) }() // until it is closed
	return nil
}

func (l *everydayLab) close() error {
	var errs []error
	for _, s := range l.servers {
		errs = append(errs, s.Close())
	}
	return errors.Join(errs...)
}
