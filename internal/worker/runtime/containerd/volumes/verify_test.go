package volumes

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
)

// newSealedRig returns a rig whose two directories are complete and connected. Directory 1 is sealed.
func newSealedRig(t *testing.T) *standbyRig {
	t.Helper()
	mountMemory(t, filepath.Dir(t.TempDir()), "1g")
	r := newStandbyRig(t)
	succeed(t, errors.Join(r.round(t.Context()), r.round(t.Context())))
	return r
}

func (r *standbyRig) copyOf(directory uint32, volume string) volumeCopy {
	return volumeCopy{r.to.standbyDir(r.VolumeTransfer), directory, volume}
}

// flipByte changes the last byte of a file.
func flipByte(t *testing.T, path string) {
	t.Helper()
	info, err := os.Stat(path)
	succeed(t, err)
	data, err := os.ReadFile(path)
	succeed(t, err)
	data[len(data)-1]++
	succeed(t, errors.Join(os.WriteFile(path, data, 0), os.Chtimes(path, time.Time{}, info.ModTime())))
}

// wantVerified verifies the standby as a failover does.
func (r *standbyRig) wantVerified(t *testing.T, readFor time.Duration, want *skepv1.StandbyVerification) {
	t.Helper()
	if got, err := r.to.verifyStandby(t.Context(), r.VolumeTransfer, readFor); err != nil || !proto.Equal(got, want) {
		t.Errorf("the verification is {%v}, want {%v}: %v", got, want, err)
	}
}

// scrub runs the background verification in a bubble, and calls during meanwhile.
func (r *standbyRig) scrub(t *testing.T, during func(t *testing.T)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		outside := r.to.sealed
		r.to.sealed = make(chan struct{}, 1)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- r.to.ScrubStandbys(ctx) }()
		during(t)
		cancel()
		succeed(t, <-ended)
		r.to.sealed = outside
	})
}

func TestFailoverVerifiesStandby(t *testing.T) {
	r := newSealedRig(t)
	r.disconnect()
	r.to.restart(t)
	r.wantVerified(t, time.Minute, &skepv1.StandbyVerification{Files: 4, CheckedFiles: 4, Bytes: 16, VerifiedBytes: 16})

	flipByte(t, filepath.Join(r.copyOf(1, "data").data(), "f"))
	succeed(t, os.Remove(filepath.Join(r.copyOf(1, "logs").data(), "f")))
	r.wantVerified(t, 0, &skepv1.StandbyVerification{Files: 4, CheckedFiles: 4, Bytes: 16, Damaged: []string{"logs/f"}})
	both := &skepv1.StandbyVerification{Files: 4, CheckedFiles: 4, Bytes: 16, Damaged: []string{"data/f", "logs/f"}}
	r.wantVerified(t, time.Minute, both)
	r.to.restart(t)
	r.wantVerified(t, 0, both) // without reading it again
}

func TestStandbyWithoutChecksums(t *testing.T) {
	r := newSealedRig(t)
	r.disconnect()
	flipByte(t, r.copyOf(1, "logs").checks(manifestFile))
	r.wantVerified(t, time.Minute, &skepv1.StandbyVerification{
		Files: 2, CheckedFiles: 2, Bytes: 8, VerifiedBytes: 8, Error: "the checksums of volume logs are damaged",
	})

	// Version 1.0.0 writes a seal without hashes, and leaves the files of a later version.
	c := r.copyOf(1, "data")
	seal, err := readSeal(c.standby)
	succeed(t, err)
	seal.ManifestHashes = nil
	data, err := proto.Marshal(seal)
	succeed(t, errors.Join(err, os.WriteFile(filepath.Join(c.standby, sealFile), data, 0), os.WriteFile(c.checks(damageFile), []byte("f\x00"), 0o600)))
	r.wantVerified(t, time.Minute, &skepv1.StandbyVerification{Error: "the copy was made by a version of Skep before 1.1.0, which stored no checksums"})
	if dirs := r.to.DamagedStandbys(); len(dirs) > 0 {
		t.Errorf("%s counts as damaged", dirs)
	}
	succeed(t, r.install(t.Context()))
}

func TestScrubFindsDamageThatRoundsRepair(t *testing.T) {
	r, ctx := newSealedRig(t), t.Context()
	r.scrub(t, func(t *testing.T) {
		time.Sleep(minScrubRest / 2)
		if dirs := r.to.DamagedStandbys(); len(dirs) > 0 {
			t.Errorf("%s counts as damaged", dirs)
		}
		flipByte(t, filepath.Join(r.copyOf(1, "data").data(), "f"))
		time.Sleep(minScrubRest)
		if len(r.to.DamagedStandbys()) != 1 {
			t.Error("the second pass has not found the damage")
		}
	})
	r.wantVerified(t, 0, &skepv1.StandbyVerification{Files: 4, CheckedFiles: 4, Bytes: 16, Damaged: []string{"data/f"}})

	intact := &skepv1.StandbyVerification{Files: 4, CheckedFiles: 4, Bytes: 16, VerifiedBytes: 16}
	succeed(t, r.round(ctx))
	r.wantVerified(t, time.Minute, intact)
	if r.round(ctx) == nil {
		t.Fatal("the damaged directory was sealed again")
	}
	r.disconnect()
	succeed(t, r.round(ctx))
	r.wantVerified(t, time.Minute, intact)
	if _, got := r.sealed(t); got != contentOf(t, r.from.cfg.Dir) || r.next != 0 || len(r.to.DamagedStandbys()) > 0 {
		t.Errorf("directory %d has\n%s", 1-r.next, got)
	}
}

func TestScrubKeepsItsRate(t *testing.T) {
	r := newSealedRig(t)
	r.from.store(t, "data", strings.Repeat("x", 2*scrubRate))
	succeed(t, r.round(t.Context()))
	flipByte(t, filepath.Join(r.copyOf(0, "data").data(), "f"))
	r.scrub(t, func(t *testing.T) {
		for _, want := range []int{0, 1} {
			time.Sleep(1500 * time.Millisecond)
			if dirs := r.to.DamagedStandbys(); len(dirs) != want {
				t.Errorf("%d standbys are damaged, want %d", len(dirs), want)
			}
		}
	})
}

// A verification holds no lock, and must not take the work of a round or a failover for damage.
func TestChangesAreNoDamage(t *testing.T) {
	r, ctx := newSealedRig(t), t.Context()
	c := r.copyOf(1, "data")
	wantIgnored := func(what string, change func() error) {
		t.Helper()
		seal, err := readSeal(c.standby)
		succeed(t, errors.Join(err, change()))
		if err := r.to.recordDamage(ctx, c, seal, "f"); !errors.Is(err, errStandbyChanged) || c.checkUndamaged() != nil {
			t.Errorf("after %s: %v", what, err)
		}
	}
	wantIgnored("two rounds", func() error { return errors.Join(r.round(ctx), r.round(ctx)) })
	r.disconnect()
	wantIgnored("a failover", func() error { return r.install(ctx) })
}

func TestTrimStandby(t *testing.T) {
	r, ctx := newSealedRig(t), t.Context()
	standby := &skepv1.VolumeTransfer{Id: r.GetStandby().GetId()}
	wantCopies := func(when string, n int) {
		t.Helper()
		if got := r.to.copies(t); !slices.Equal(got, slices.Repeat([]string{"old data", "old logs"}, n)) {
			t.Errorf("%s, the node has %q", when, got)
		}
	}
	soon, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	if err := r.to.TrimStandby(soon, standby); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("beside a connected receiver: %v", err)
	}
	r.disconnect()
	for _, path := range []string{filepath.Join(r.copyOf(1, "").standby, sealFile), r.copyOf(1, "").dir()} {
		succeed(t, os.Rename(path, filepath.Join(r.to.root, "away")))
		succeed(t, r.to.TrimStandby(ctx, standby))
		succeed(t, os.Rename(filepath.Join(r.to.root, "away"), path))
		wantCopies("without "+path, 2)
	}
	for range 2 {
		succeed(t, r.to.TrimStandby(ctx, standby))
		wantCopies("after trimming", 1)
	}
	succeed(t, r.to.TrimStandby(ctx, &skepv1.VolumeTransfer{Id: strings.Repeat("u", 25)})) // which the node lacks
	if _, got := r.sealed(t); got != contentOf(t, r.from.cfg.Dir) {
		t.Errorf("the copy has\n%s", got)
	}
	r.wantVerified(t, time.Minute, &skepv1.StandbyVerification{Files: 4, CheckedFiles: 4, Bytes: 16, VerifiedBytes: 16})
	succeed(t, r.install(ctx))
}

func TestDamageOnReadOnlyDisk(t *testing.T) {
	r := newSealedRig(t)
	r.disconnect()
	c := r.copyOf(1, "data")
	flipByte(t, filepath.Join(c.data(), "f"))
	succeed(t, unix.Mount(c.standby, c.standby, "", unix.MS_BIND, ""))
	t.Cleanup(func() { succeed(t, unix.Unmount(c.standby, unix.MNT_DETACH)) })
	succeed(t, unix.Mount("", c.standby, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, ""))
	r.wantVerified(t, time.Minute, &skepv1.StandbyVerification{Files: 4, CheckedFiles: 4, Bytes: 16, VerifiedBytes: 8, Damaged: []string{"data/f"}})
}

func TestTrimSparesTheIntactCopy(t *testing.T) {
	r := newSealedRig(t)
	r.disconnect()
	flipByte(t, filepath.Join(r.copyOf(1, "data").data(), "f"))
	r.wantVerified(t, time.Minute, &skepv1.StandbyVerification{Files: 4, CheckedFiles: 4, Bytes: 16, VerifiedBytes: 8, Damaged: []string{"data/f"}})
	succeed(t, r.to.TrimStandby(t.Context(), &skepv1.VolumeTransfer{Id: r.GetStandby().GetId()}))
	if hasData, hasLogs := isDir(r.copyOf(0, "data").data()), isDir(r.copyOf(0, "logs").data()); !hasData || hasLogs {
		t.Errorf("the unsealed directory has data: %v, and logs: %v", hasData, hasLogs)
	}
}
