package volumes

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// TrimStandby implements runtime.KeptStandbys.
func (s *Store) TrimStandby(ctx context.Context, t *skepv1.VolumeTransfer) error {
	if !validID.MatchString(t.GetId()) {
		return model.Errorf(model.Invalid, "invalid ID of a standby copy")
	}
	standby := filepath.Join(s.cfg.Dir, transfersDir, t.GetId())
	var names []string
	for directory := range uint32(2) {
		entries, err := os.ReadDir(volumeCopy{standby: standby, directory: directory}.dir())
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		for _, e := range entries {
			names = append(names, e.Name())
		}
	}
	unlock, err := s.lockStandby(ctx, standby, names)
	if err != nil {
		return err
	}
	defer unlock()
	seal, err := readSeal(standby)
	if err != nil || len(sealedCopies(standby, seal)) == 0 { // then the other directory may have the only data
		return err
	}
	for _, name := range names { // only those whose receivers are locked out
		if (volumeCopy{standby, seal.GetDirectory(), name}).isImpaired(seal) { // the other directory may have the only intact files
			continue
		}
		if err := (volumeCopy{standby, 1 - seal.GetDirectory(), name}).remove(); err != nil {
			return err
		}
	}
	_ = os.Remove(volumeCopy{standby: standby, directory: 1 - seal.GetDirectory()}.dir()) // it may be gone already
	return nil
}

// isImpaired reports whether a seal names a copy that is missing, or known to be damaged.
func (c volumeCopy) isImpaired(seal *skepv1.StandbySeal) bool {
	isSealed := slices.ContainsFunc(seal.GetVolumes(), func(v *skepv1.TransferredVolume) bool { return v.GetName() == c.volume })
	damaged, err := c.sealedDamage(seal)
	return isSealed && (!isDir(c.data()) || len(damaged) > 0 || err != nil)
}

// MeasureStandby implements runtime.KeptStandbys.
func (s *Store) MeasureStandby(ctx context.Context, t *skepv1.VolumeTransfer) (_ *skepv1.StandbySeal, bytes int64, _ error) {
	if !validID.MatchString(t.GetId()) {
		return nil, 0, model.Errorf(model.Invalid, "invalid ID of a standby copy")
	}
	standby := filepath.Join(s.cfg.Dir, transfersDir, t.GetId())
	seal, err := readSeal(standby)
	if err != nil || seal == nil {
		return nil, 0, err
	}
	size, err := walkSize(ctx, standby, allocated)
	return seal, size, err
}
