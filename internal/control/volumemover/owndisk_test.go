package volumemover

import (
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
)

func TestVolumeWithItsOwnDisk(t *testing.T) {
	disk := []*skepv1.NodeVolume{{Name: "data", Fixed: "a file system is mounted", OwnDisk: true, FreeBytes: 100}}
	transfer := &skepv1.VolumeTransfer{Kind: skepv1.VolumeTransfer_MOVE, Volumes: []*skepv1.TransferredVolume{{Name: "data"}}}
	if checkSource(transfer, disk) == nil {
		t.Error("it may move")
	}
	transfer.Kind = skepv1.VolumeTransfer_RESTORE
	if err := checkSource(transfer, disk); err != nil {
		t.Error(err)
	}
	for size, fits := range map[uint64]bool{100: true, 101: false} {
		transfer.Bytes = size
		if err := checkRoom(transfer, &skepv1.VolumeReply{Volumes: disk, FreeBytes: 1 << 40}); (err == nil) != fits {
			t.Errorf("a backup of %d bytes: %v", size, err)
		}
	}
}
