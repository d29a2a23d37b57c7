package volumes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/zeebo/xxh3"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

// Each copy of a standby has two files for its verification, outside of the directory that a failover renames:
//
//	.transfers/ID/checks/0/NAME/manifest  a skepv1.TreeManifest; valid while the seal has its hash
//	.transfers/ID/checks/0/NAME/damage    the paths that were found damaged, each followed by a zero byte
//
// Damage is recorded only while the directory is sealed. Its next receiver deletes the damaged files and their list.
const (
	checksDir    = "checks"
	manifestFile = "manifest"
	damageFile   = "damage"
)

// maxDamaged is how many damaged files of a copy are recorded.
const maxDamaged = 100

var (
	errStandbyChanged = &model.Error{Kind: model.Unavailable, Text: "the standby copy has changed meanwhile: try again"}
	errTooDamaged     = errors.New("too many files are damaged")
)

// volumeCopy is the copy of a volume in one of a standby's directories.
type volumeCopy struct {
	// standby is the path of the standby.
	standby   string
	directory uint32
	// volume is "" for the whole directory.
	volume string
}

func (c volumeCopy) dir() string {
	return filepath.Join(c.standby, strconv.Itoa(int(c.directory)), c.volume)
}

func (c volumeCopy) data() string { return filepath.Join(c.dir(), "_data") }

// checks returns the path of a file for the verification of the copy, or their directory for "".
func (c volumeCopy) checks(file string) string {
	return filepath.Join(c.standby, checksDir, strconv.Itoa(int(c.directory)), c.volume, file)
}

// remove deletes the copy, with the files for its verification.
func (c volumeCopy) remove() error {
	return errors.Join(os.RemoveAll(c.dir()), os.RemoveAll(c.checks("")))
}

// sealedCopies returns the copies that a seal, which may be nil, names and that no failover has taken.
func sealedCopies(standby string, seal *skepv1.StandbySeal) (list []volumeCopy) {
	for _, v := range seal.GetVolumes() {
		if c := (volumeCopy{standby, seal.GetDirectory(), v.GetName()}); isDir(c.data()) {
			list = append(list, c)
		}
	}
	return list
}

func manifestHash(data []byte) []byte {
	sum := xxh3.Hash128(data).Bytes()
	return sum[:]
}

// writeManifest stores the manifest of a copy that is about to be sealed, and returns its hash.
func (s *Store) writeManifest(c volumeCopy, manifest treecopy.ManifestFunc) ([]byte, error) {
	data, err := manifest()
	if err != nil {
		return nil, err
	}
	if stored, _ := os.ReadFile(c.checks(manifestFile)); bytes.Equal(stored, data) { // an idle volume causes no large write
		return manifestHash(data), nil
	}
	if err := os.MkdirAll(c.checks(""), 0o700); err != nil {
		return nil, err
	}
	return manifestHash(data), s.wrote(atomicfile.Write(c.checks(manifestFile), data, 0o600))
}

// hasManifest reports whether a seal was written with a manifest of the copy.
func (c volumeCopy) hasManifest(seal *skepv1.StandbySeal) bool {
	return len(seal.GetManifestHashes()[c.volume]) > 0
}

// readManifest returns the manifest that a seal names.
func (c volumeCopy) readManifest(seal *skepv1.StandbySeal) (*treecopy.Manifest, error) {
	if !c.hasManifest(seal) {
		return nil, errors.New("the copy was made by a version of Skep before 1.1.0, which stored no checksums")
	}
	data, err := os.ReadFile(c.checks(manifestFile))
	if err != nil {
		return nil, fmt.Errorf("read the checksums of volume %s: %w", c.volume, err)
	}
	if !bytes.Equal(manifestHash(data), seal.GetManifestHashes()[c.volume]) {
		return nil, fmt.Errorf("the checksums of volume %s are damaged", c.volume)
	}
	return treecopy.ParseManifest(data)
}

// damage returns the paths that were found damaged.
func (c volumeCopy) damage() ([]string, error) {
	data, err := os.ReadFile(c.checks(damageFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the list of damaged files of volume %s: %w", c.volume, err)
	}
	return strings.FieldsFunc(string(data), func(r rune) bool { return r == 0 }), nil
}

// sealedDamage is damage for a sealed copy. An older version of Skep leaves the list when it writes the copy again.
func (c volumeCopy) sealedDamage(seal *skepv1.StandbySeal) ([]string, error) {
	if !c.hasManifest(seal) {
		return nil, nil
	}
	return c.damage()
}

// recordDamage records a file that differs from the manifest of a seal. A verification holds no lock, so this fails with
// errStandbyChanged if a round, a failover or a deletion may have caused the difference.
func (s *Store) recordDamage(ctx context.Context, c volumeCopy, seal *skepv1.StandbySeal, path string) error {
	unlock, err := s.transferring.Lock(ctx, c.standby)
	if err != nil {
		return err
	}
	defer unlock()
	current, err := readSeal(c.standby)
	if err != nil {
		return err
	}
	if !proto.Equal(current, seal) || !isDir(c.data()) {
		return errStandbyChanged
	}
	known, err := c.damage()
	switch {
	case err != nil || slices.Contains(known, path):
		return err
	case len(known) >= maxDamaged:
		return errTooDamaged
	}
	s.cfg.Log.LogAttrs(ctx, slog.LevelError, "file of a standby copy is damaged", slog.String("volume", c.volume),
		slog.String("path", filepath.Join(c.data(), path)))
	return atomicfile.Write(c.checks(damageFile), []byte(strings.Join(append(known, path), "\x00")+"\x00"), 0o600)
}

// checkUndamaged ends the receiver of a damaged copy. Its index says that the files are right, so only a new receiver,
// which reads them, gets them again.
func (c volumeCopy) checkUndamaged() error {
	if _, err := os.Lstat(c.checks(damageFile)); err == nil {
		return model.Errorf(model.Unavailable, "the standby copy of volume %s has damaged files, and is copied again", c.volume)
	}
	return nil
}

// discardDamage deletes the damaged files of an unsealed copy, which may be unreadable, and then their list.
func (c volumeCopy) discardDamage() error {
	paths, _ := c.damage() // the receiver compares whatever remains with the source
	root, err := os.OpenRoot(c.data())
	if err != nil {
		return err
	}
	for _, path := range paths {
		_ = root.RemoveAll(path) // likewise
	}
	return errors.Join(root.Close(), os.RemoveAll(c.checks(damageFile)))
}
