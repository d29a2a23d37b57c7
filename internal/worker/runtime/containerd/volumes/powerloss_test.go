package volumes

import (
	"flag"
	"fmt"
	random "math/rand/v2"
	"path/filepath"
	"testing"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"
)

var standbyDisk = flag.String("standby-disk", "", "a block device with ext4, for TestRoundsUntilPowerLoss")

// TestRoundsUntilPowerLoss is the guest's part of TestStandbyPowerLoss in e2e/machines, which compares what it prints: the
// standby copy that it finds on a disk, and the content of each further round.
func TestRoundsUntilPowerLoss(t *testing.T) {
	if *standbyDisk == "" {
		t.Skip("needs a virtual machine")
	}
	r := newStandbyRig(t)
	succeed(t, unix.Mount(*standbyDisk, r.to.cfg.Dir, "ext4", 0, ""))
	report := func(what, content string) {
		fmt.Fprintf(t.Output(), "%s %d %x.\n", what, r.clock, xxh3.HashString(content))
	}
	if isDir(r.to.standbyDir(r.VolumeTransfer)) {
		var content string
		r.clock, content = r.sealed(t)
		report("found", content)
	}
	rng := random.New(random.NewPCG(uint64(r.clock), 0))
	mapped := mapFile(t, filepath.Join(r.from.data("data"), "mapped"), 3<<20)
	r.onPause = func() {
		for range 20 {
			mapped[rng.IntN(len(mapped))]++
			changeRandomly(rng, r.from.data("logs"))
		}
		report("captured", contentOf(t, r.from.cfg.Dir))
	}
	for {
		succeed(t, r.round(t.Context()))
		report("sealed", "")
	}
}
