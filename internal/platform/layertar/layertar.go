//go:build linux

// Package layertar unpacks the tar archive of an image's layer into a directory of an overlay file system.
//
// The result is that of containerd's archive.Apply, which handles everything except plain new files. Those are most of a
// layer, and need a fraction of its system calls, because their directory is already open. Nothing else may change the
// directory meanwhile.
package layertar

import (
	"archive/tar"
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/pkg/archive"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/platform/readahead"
)

// whiteoutPrefix begins the name of an entry that hides files of the layers below.
const whiteoutPrefix = ".wh."

// Extract unpacks all of an uncompressed archive into dir, and returns its digest and size. parents are the directories of
// the layers below, the topmost first.
func Extract(ctx context.Context, dir string, parents []string, r io.Reader) (digest.Digest, int64, error) {
	// Producing the archive, hashing it and writing its files each get a goroutine.
	produced := readahead.New(r)
	defer produced.Close() //nolint:errcheck // it cannot fail
	sum := digest.Canonical.Digester()
	hashed := readahead.New(io.TeeReader(produced, sum.Hash()))
	defer hashed.Close() //nolint:errcheck // it cannot fail

	rest, err := newFilter(ctx, dir, hashed)
	if err != nil {
		return "", 0, err
	}
	defer rest.close()
	whiteouts := archive.OverlayConvertWhiteout
	if len(parents) == 0 {
		whiteouts = applyToFirstLayer
	}
	if _, err := archive.Apply(ctx, dir, rest, archive.WithConvertWhiteout(whiteouts), archive.WithParents(parents)); err != nil {
		return "", 0, err
	}
	padding, err := io.Copy(io.Discard, hashed) // which also reaches the checksum of a compressed archive
	if err != nil {
		return "", 0, err
	}
	return sum.Digest(), rest.raw.offset + padding, nil
}

// applyToFirstLayer is an archive.ConvertWhiteout for a layer that may be mounted without an overlay, and so must not have
// its markers.
func applyToFirstLayer(_ *tar.Header, path string) (write bool, _ error) {
	dir, name := filepath.Split(path)
	hidden, isWhiteout := strings.CutPrefix(name, whiteoutPrefix)
	if !isWhiteout {
		return true, nil
	}
	return false, os.RemoveAll(dir + hidden) // nothing has the name that is left of an opaque directory's marker
}
