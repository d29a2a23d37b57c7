package runtime

import (
	"context"

	"github.com/moby/moby/api/types/volume"
)

// VolumeIdentifier distinguishes volumes that have the same name.
type VolumeIdentifier interface {
	// VolumeID returns the id that a volume has for as long as its data exists. It is "" for a volume whose data is
	// not on this node's disk. NotFound if there is no such volume, or its data is gone.
	VolumeID(ctx context.Context, name string) (string, error)
}

// VolumeContents looks at the files in volumes. Its methods return NotFound if there is no such volume, or its data is
// gone.
type VolumeContents interface {
	// VolumeEmpty reports whether a volume has no entry but lost+found. It is false for a volume whose data is not on
	// this node's disk.
	VolumeEmpty(ctx context.Context, name string) (bool, error)
	// WrittenFiles describes the files in an anonymous or implicit volume that were created or modified
	// after the image had filled it. If ctx ends, it returns what it has counted with the error of ctx.
	WrittenFiles(ctx context.Context, name string) (Written, error)
}

// Volumes keeps local volumes, directories under the data root.
type Volumes interface {
	CreateVolume(ctx context.Context, opts volume.CreateRequest) (*volume.Volume, error)
	// InspectVolume: NotFound "get X: no such volume".
	InspectVolume(ctx context.Context, name string) (*volume.Volume, error)
	ListVolumes(ctx context.Context) ([]*volume.Volume, error)
	// RemoveVolume: Conflict "remove X: volume is in use - [ids]".
	RemoveVolume(ctx context.Context, name string, force bool) error
	// PruneVolumes removes unused volumes, only anonymous ones unless opts.All.
	PruneVolumes(ctx context.Context, opts PruneOptions) (names []string, reclaimed uint64, err error)
	// VolumeUsage returns bytes used and the number of containers using a volume.
	VolumeUsage(ctx context.Context, name string) (bytes int64, users int, err error)
}
