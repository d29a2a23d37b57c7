package volumes

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

// A failover checks names and sizes for at most namesTimeout, and then reads contents for at most contentsTimeout.
// Together they stay below the timeout of the leader's call.
const (
	namesTimeout    = 30 * time.Second
	contentsTimeout = 10 * time.Second
)

// VerifyStandby implements runtime.Standbys.
func (s *Store) VerifyStandby(ctx context.Context, t *skepv1.VolumeTransfer) (*skepv1.StandbyVerification, error) {
	return s.verifyStandby(ctx, t, contentsTimeout)
}

func (s *Store) verifyStandby(ctx context.Context, t *skepv1.VolumeTransfer, readFor time.Duration) (*skepv1.StandbyVerification, error) {
	if err := checkStandby(t); err != nil {
		return nil, err
	}
	seal, err := readSeal(s.standbyDir(t))
	if err != nil {
		return nil, err
	}
	copies := slices.DeleteFunc(sealedCopies(s.standbyDir(t), seal), func(c volumeCopy) bool {
		return !slices.Contains(transfers.Names(t), c.volume)
	})
	result, check := new(skepv1.StandbyVerification), sealCheck{s, seal, map[volumeCopy]*treecopy.Manifest{}, map[volumeCopy][]string{}}
	for _, c := range copies {
		manifest, err := c.readManifest(seal)
		if err != nil {
			result.Error = err.Error()
			continue
		}
		files, bytes := manifest.Size()
		check.manifests[c], result.Files, result.Bytes = manifest, result.GetFiles()+files, result.GetBytes()+bytes
	}
	result.CheckedFiles, _, err = check.run(ctx, namesTimeout, treecopy.Verification{Names: true})
	if err != nil {
		return nil, err
	}
	_, result.VerifiedBytes, err = check.run(ctx, readFor, treecopy.Verification{Contents: true})
	if err != nil {
		return nil, err
	}
	for _, c := range copies {
		damaged, err := c.sealedDamage(seal)
		if err != nil {
			return nil, err
		}
		for _, file := range append(damaged, check.unrecorded[c]...) {
			result.Damaged = append(result.Damaged, strings.ToValidUTF8(path.Join(c.volume, file), "\uFFFD"))
		}
	}
	return result, nil
}

// sealCheck verifies the copies of a seal that have a manifest.
type sealCheck struct {
	store     *Store
	seal      *skepv1.StandbySeal
	manifests map[volumeCopy]*treecopy.Manifest
	// unrecorded has the damaged files that could not be recorded, as on a disk that has become read-only.
	unrecorded map[volumeCopy][]string
}

func (k sealCheck) noteDamage(ctx context.Context, c volumeCopy, file string) error {
	err := k.store.recordDamage(ctx, c, k.seal, file)
	switch {
	case !errors.Is(err, unix.EROFS) && !errors.Is(err, unix.ENOSPC):
		return err
	case len(k.unrecorded[c]) >= maxDamaged:
		return errTooDamaged
	case !slices.Contains(k.unrecorded[c], file):
		k.unrecorded[c] = append(k.unrecorded[c], file)
	}
	return nil
}

// run verifies as much as it can within a timeout, and records the damage. It returns how much that was.
func (k sealCheck) run(ctx context.Context, timeout time.Duration, what treecopy.Verification) (files, bytes uint64, _ error) {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for c, manifest := range k.manifests {
		v := what
		v.Damaged = func(file string) error { return k.noteDamage(ctx, c, file) }
		err := manifest.Verify(limited, c.data(), &v)
		if err != nil && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, errTooDamaged) {
			return 0, 0, err
		}
		files, bytes = files+v.Files, bytes+v.Bytes
	}
	return files, bytes, ctx.Err()
}
