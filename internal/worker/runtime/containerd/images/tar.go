package images

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"
	"time"

	ctd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/images/archive"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/events"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/readahead"
	files "github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
)

// packed wraps read errors to identify them as archive corruption.
type packed struct{ io.Reader }

func (p packed) Read(b []byte) (int, error) {
	n, err := p.Reader.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		err = fmt.Errorf("the archive is damaged or was cut off: %w", err)
	}
	return n, err
}

// Load implements runtime.Images.
func (s *Store) Load(ctx context.Context, r io.Reader) (_ []string, err error) {
	ctx = s.ns(ctx)
	began := time.Now()
	plain, err := files.Decompress(r)
	if err != nil {
		return nil, err
	}
	defer func() { _ = plain.Close() }() // only read from
	ahead := readahead.New(plain)        // while containerd stores a part, the next one arrives
	defer func() { _ = ahead.Close() }() // it cannot fail
	in := packed{ahead}
	// A tar block begins with a name; anything shorter is no archive.
	head := make([]byte, 512)
	if n, err := io.ReadFull(in, head); err != nil {
		return nil, model.Errorf(model.Invalid, "unrecognized image format: %d bytes: %w", n, err)
	}
	ctx, done, err := s.lease(ctx)
	if err != nil {
		return nil, fmt.Errorf("load images: %w", err)
	}
	defer func() { done(err) }()
	if _, err := s.all(ctx); err != nil { // removes corrupt images, which would count as present
		return nil, err
	}
	staging, err := s.staging()
	if err != nil {
		return nil, fmt.Errorf("load images: %w", err)
	}
	imported, err := staging.Import(ctx, io.MultiReader(bytes.NewReader(head), in),
		ctd.WithImageRefTranslator(translate),
		ctd.WithDigestRef(func(d digest.Digest) string { return danglingName + "@" + d.String() }),
		ctd.WithSkipDigestRef(func(name string) bool { return name != "" }),
		ctd.WithImportPlatform(platforms.Default()),
		ctd.WithSkipMissing()) // an index also lists the platforms that were not saved; unpackWhole checks this machine's
	if err != nil {
		return nil, model.Errorf(model.Invalid, "load images: %w", err)
	}
	if err := s.unpackWhole(ctx, in, imported); err != nil {
		s.mu.Lock()
		for _, img := range imported {
			delete(s.known, img.Target.Digest)
		}
		s.mu.Unlock()
		return nil, err
	}
	var refs []string
	for _, img := range imported {
		i, err := s.info(ctx, img.Target)
		if err != nil {
			return refs, fmt.Errorf("load %s: %w", img.Name, err)
		}
		if err := s.markOwn(ctx, img.Target.Digest, true); err != nil {
			return refs, fmt.Errorf("load %s: %w", img.Name, err)
		}
		if err := s.repairLayers(ctx, i, began, recheckOnRequest); err != nil {
			return refs, fmt.Errorf("load %s: %w", img.Name, err)
		}
		name := i.ID
		if named, err := reference.ParseNormalizedNamed(img.Name); err == nil && named.Name() != danglingName {
			name = reference.FamiliarString(named)
		}
		if strings.HasPrefix(img.Name, danglingName+"@") || translate(img.Name) == "" {
			err = s.keepDangling(ctx, img.Target, "")
		} else {
			err = s.setName(ctx, img.Name, img.Target)
		}
		if err != nil {
			return refs, fmt.Errorf("load %s: %w", name, err)
		}
		refs = append(refs, name)
		s.event(events.ActionLoad, i.ID, name, i.Config.Config.Labels)
	}
	if len(refs) == 0 {
		return nil, model.Errorf(model.Invalid, "archive holds no image for %s", platforms.DefaultString())
	}
	return refs, nil
}

// unpackWhole unpacks the imported images; in is the unread rest of their archive. It rejects all of them if any
// is corrupt, since that image could not be started or saved.
func (s *Store) unpackWhole(ctx context.Context, in io.Reader, imported []images.Image) error {
	// Compression formats put their checksums last. Trailing data after a gzip stream is ignored, as gzip does.
	if _, err := io.Copy(io.Discard, in); err != nil && !errors.Is(err, gzip.ErrHeader) {
		return model.Errorf(model.Invalid, "load images: %w", err)
	}
	for _, img := range imported {
		name := strings.TrimPrefix(img.Name, danglingName+"@")
		if err := s.checkPresent(ctx, img.Target); err != nil {
			return fmt.Errorf("load %s: %w", name, err)
		}
		unpacked := s.unpack(ctx, img)
		if err := s.checkArrived(ctx, img.Target); err != nil {
			return fmt.Errorf("load %s: %w", name, err)
		}
		if unpacked != nil {
			return fmt.Errorf("unpack %s: %w", name, unpacked)
		}
	}
	return nil
}

// checkArrived compares the layers that an archive brought with what the image's configuration says of them.
// containerd does so only for those that it has not unpacked before.
func (s *Store) checkArrived(ctx context.Context, target ocispec.Descriptor) error {
	i, err := s.info(ctx, target)
	if err != nil {
		return err
	}
	store := s.cfg.Client.ContentStore()
	want := i.Config.RootFS.DiffIDs
	if len(want) != len(i.manifest.Layers) {
		return model.Errorf(model.Invalid, "the archive is damaged: it has %d layers of the image instead of %d",
			len(i.manifest.Layers), len(want))
	}
	for n, layer := range i.manifest.Layers {
		if have, err := images.GetDiffID(ctx, store, layer); err != nil || have != want[n] {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return model.Errorf(model.Invalid, "the archive is damaged: layer %s does not match its digest", want[n])
		}
	}
	return nil
}

// translate makes the name that an archive gives an image canonical; names that are none
// are dropped.
func translate(name string) string {
	named, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return ""
	}
	return reference.TagNameOnly(named).String()
}

// Save implements runtime.Images.
func (s *Store) Save(ctx context.Context, refs []string, w io.Writer) error {
	ctx = s.ns(ctx)
	opts := []archive.ExportOpt{archive.WithPlatform(platforms.Default()), archive.WithSkipMissing(s.blobs(ctx))}
	for _, ref := range refs {
		n, err := s.find(ctx, ref)
		if err != nil {
			return err
		}
		var names []string
		if named, err := reference.ParseDockerRef(ref); err == nil && !strings.HasPrefix(n.ID, "sha256:"+strings.TrimPrefix(ref, "sha256:")) {
			if _, ok := named.(reference.NamedTagged); ok {
				names = []string{named.String()}
			}
			if exact, err := s.at(ctx, n, named.String()); err == nil { // other names of the image may have other digests
				n = exact
			}
		}
		if err := s.checkLayers(ctx, n.Image); err != nil {
			return fmt.Errorf("save %s: %w", ref, err)
		}
		// Services name an image that is in no registry by the digest of its index, so its archive must keep that.
		target := n.target
		if s.pulled(ctx, n) {
			target, err = s.pushable(ctx, target)
			if err != nil {
				return err
			}
		}
		// The archive that an image came from may have called it otherwise.
		target.Annotations = maps.Clone(target.Annotations)
		delete(target.Annotations, images.AnnotationImageName)
		delete(target.Annotations, ocispec.AnnotationRefName)
		opts = append(opts, archive.WithManifest(target, names...))
	}
	out := bufio.NewWriterSize(w, 256<<10)
	if err := archive.Export(ctx, s.blobs(ctx), out, opts...); err != nil {
		return fmt.Errorf("save images: %w", err)
	}
	return out.Flush()
}
