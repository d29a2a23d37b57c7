package runtime

import (
	"context"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

// StashDir is the directory, in the data of a volume with a file system of its own, that holds the hidden copies of
// restores and reverts. It is not part of the volume's data.
const StashDir = ".skep-copies"

// VolumeTransfers does a node's part of moves, restores and reverts. The methods implement the actions of
// skepv1.VolumeCall, for the volumes of a transfer. Each may be repeated, also after a crash.
type VolumeTransfers interface { //nolint:interfacebloat // one method for each action
	// DescribeVolumes returns the volumes with the names, or all named ones, and the free space. Missing ones are left
	// out. The users of the volumes are not set.
	DescribeVolumes(ctx context.Context, names []string) (_ []*skepv1.NodeVolume, free uint64, _ error)
	// SendVolume and ReceiveVolume copy the first volume of a transfer.
	SendVolume(ctx context.Context, t *skepv1.VolumeTransfer, conn *volumecall.Conn) error
	ReceiveVolume(ctx context.Context, t *skepv1.VolumeTransfer, conn *volumecall.Conn) error
	// ReserveVolumes ensures that LockVolumes needs no disk space. It returns an error of kind Exhausted if it cannot.
	ReserveVolumes(ctx context.Context, t *skepv1.VolumeTransfer) error
	// LockVolumes returns an error of kind Conflict, and leaves the volumes locked, while a container runs on one.
	LockVolumes(ctx context.Context, t *skepv1.VolumeTransfer) error
	UnlockVolumes(ctx context.Context, names []string) error
	InstallVolumes(ctx context.Context, t *skepv1.VolumeTransfer) error
	RetireVolumes(ctx context.Context, t *skepv1.VolumeTransfer) error
	UndoTransfer(ctx context.Context, t *skepv1.VolumeTransfer) error
	PurgeTransfer(ctx context.Context, t *skepv1.VolumeTransfer) error
}

// Standbys does a node's part of the rounds of standby copies, whose files SendVolume and ReceiveVolume copy. In a round,
// the new ID of a volume identifies its connection.
type Standbys interface {
	KeptStandbys

	// DescribeStandby returns the seal of a standby, or nil, and the space that its two directories may use.
	DescribeStandby(ctx context.Context, t *skepv1.VolumeTransfer) (_ *skepv1.StandbySeal, room uint64, _ error)
	// CaptureVolumes reads what the senders have not sent yet, for their next round. If there is nothing, it does not
	// call pause.
	CaptureVolumes(ctx context.Context, t *skepv1.VolumeTransfer, pause PauseFunc) (Capture, error)
	// SealStandby makes the directory of a round the complete copy. It fails unless all its receivers are connected, and
	// have completed their last round.
	SealStandby(ctx context.Context, t *skepv1.VolumeTransfer) error
	// VerifyStandby compares the sealed copies of a failover's volumes with their checksums, for a limited time. The result
	// includes the damage that was found earlier.
	VerifyStandby(ctx context.Context, t *skepv1.VolumeTransfer) (*skepv1.StandbyVerification, error)
	// DamagedStandbys returns the directories of the standbys whose sealed copy is known to be damaged.
	DamagedStandbys() []string
}

// KeptStandbys looks after the standbys that are kept as the last copy of their data.
type KeptStandbys interface {
	// TrimStandby deletes the unsealed directory of the standby that has the ID of t, once its receivers have ended. It does
	// nothing unless there is a sealed copy.
	TrimStandby(ctx context.Context, t *skepv1.VolumeTransfer) error
	// MeasureStandby returns the seal of that standby, or nil, and the disk space that it takes.
	MeasureStandby(ctx context.Context, t *skepv1.VolumeTransfer) (_ *skepv1.StandbySeal, bytes int64, _ error)
}

// Capture is the result of Standbys.CaptureVolumes.
type Capture struct {
	// Changed is true if the senders have changes for their next round.
	Changed bool
	// CheckedFiles is the number of files in the volumes, if checking them took most of the pause; otherwise 0.
	CheckedFiles uint64
}

// PauseFunc calls read while nothing writes to some volumes.
type PauseFunc func(ctx context.Context, read func(context.Context) error) error

// VolumeGuard protects the volumes of services from careless removal.
type VolumeGuard interface {
	// GuardVolume makes PruneVolumes spare a volume of a service. If strict is set, RemoveVolume needs force too.
	GuardVolume(ctx context.Context, name, service string, strict bool) error
}

// Freezer pauses containers for a backup or a standby copy.
type Freezer interface {
	// Freeze pauses running containers until thaw is called. They also resume if the daemon dies, or when limit has
	// passed after since. Execs wait for a short pause to end.
	// thaw fails if a container was stopped or unpaused meanwhile.
	Freeze(ctx context.Context, ids []string, limit time.Duration) (since time.Time, thaw func() error, _ error)
}

// VolumeFiles gives access to the directories of volumes, for backups.
type VolumeFiles interface {
	// VolumeDir returns the directory that holds a volume's data as NAME/_data. It fails unless the volume has the ID.
	VolumeDir(ctx context.Context, name, id string) (string, error)
	// FillVolumes makes the new copies of a transfer. It calls fill once for each file system, with a part of the
	// transfer. fill must create NAME/_data in dir for each volume of that part.
	FillVolumes(ctx context.Context, t *skepv1.VolumeTransfer, fill func(part *skepv1.VolumeTransfer, dir string) error) error
	// EmptyVolumes deletes the files of the volumes that a transfer has locked, unless their new copies are complete.
	// They lose their IDs.
	EmptyVolumes(ctx context.Context, t *skepv1.VolumeTransfer) error
	// Scratch returns a new, empty directory on the file system of the volumes. The caller removes it, or else the next
	// daemon does.
	Scratch() (string, error)
}
