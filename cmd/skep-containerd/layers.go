package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/diff"
	"github.com/containerd/containerd/v2/core/diff/apply"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/metadata"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/containerd/containerd/v2/plugins"
	"github.com/containerd/containerd/v2/plugins/diff/walking"
	"github.com/containerd/platforms"
	"github.com/containerd/plugin"
	"github.com/containerd/plugin/registry"
	"github.com/klauspost/compress/gzip"
	"github.com/moby/sys/userns"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/platform/layertar"
)

// registerDiffer registers the plugin that makes and unpacks layers, under the name that containerd expects.
func registerDiffer() {
	registry.Register(&plugin.Registration{
		Type: plugins.DiffPlugin, ID: "walking", Requires: []plugin.Type{plugins.MetadataPlugin},
		InitFn: func(ic *plugin.InitContext) (any, error) {
			db, err := ic.GetSingle(plugins.MetadataPlugin)
			if err != nil {
				return nil, err
			}
			ic.Meta.Platforms = []ocispec.Platform{platforms.DefaultSpec()}
			blobs := db.(*metadata.DB).ContentStore()
			return differ{Comparer: walking.NewWalkingDiff(blobs), blobs: blobs}, nil
		},
	})
}

// differ is containerd's own, but decodes gzip and creates files faster.
type differ struct {
	diff.Comparer

	blobs content.Provider
}

// Apply implements [diff.Applier].
func (d differ) Apply(
	ctx context.Context, blob ocispec.Descriptor, mounts []mount.Mount, opts ...diff.ApplyOpt,
) (ocispec.Descriptor, error) {
	var config diff.ApplyConfig
	for _, set := range opts {
		if err := set(ctx, blob, &config); err != nil {
			return ocispec.Descriptor{}, err
		}
	}
	dir, parents := layerDirs(mounts)
	_, unknownType := images.DiffCompression(ctx, blob.MediaType)
	// In a user namespace, whiteouts can only be made through a mount.
	isUsual := dir != "" && unknownType == nil && !config.SyncFs && !userns.RunningInUserNS()
	if !isUsual {
		return apply.NewFileSystemApplier(d.blobs).Apply(ctx, blob, mounts, opts...)
	}
	file, err := d.blobs.ReaderAt(ctx, blob)
	if err != nil {
		return ocispec.Descriptor{}, fmt.Errorf("open layer: %w", err)
	}
	defer file.Close() //nolint:errcheck // only read
	archive, err := decompress(content.NewReader(file))
	if err != nil {
		return ocispec.Descriptor{}, fmt.Errorf("read layer: %w", err)
	}
	defer archive.Close() //nolint:errcheck // only read
	sum, size, err := layertar.Extract(ctx, dir, parents, archive)
	return ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: sum, Size: size}, err
}

// layerDirs returns the directory of a new snapshot and those of its parents. dir is empty for mounts of another form.
func layerDirs(mounts []mount.Mount) (dir string, parents []string) {
	if len(mounts) != 1 {
		return "", nil
	}
	if mounts[0].Type == "bind" && !mounts[0].ReadOnly() {
		return mounts[0].Source, nil
	}
	for _, option := range mounts[0].Options {
		switch name, value, _ := strings.Cut(option, "="); name {
		case "upperdir":
			dir = value
		case "lowerdir":
			parents = strings.Split(value, ":")
		}
	}
	if mounts[0].Type != "overlay" || len(parents) == 0 { // an upper layer that is unpacked before its parents
		return "", nil
	}
	return dir, parents
}

// decompress goes by the content, as containerd does: Docker's media types claim gzip for any layer.
func decompress(blob io.Reader) (io.ReadCloser, error) {
	in := bufio.NewReaderSize(blob, 128<<10)
	head, _ := in.Peek(10) // the decoder meets the error again
	if compression.DetectCompression(head) != compression.Gzip {
		return compression.DecompressStream(in)
	}
	return gzip.NewReader(in)
}
