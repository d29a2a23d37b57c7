package runtime

import (
	"context"
	"io"
	"time"

	"github.com/moby/moby/api/types/container"
)

// Archives copies files out of containers and into them, running or not. A runtime need
// not have it. Paths are absolute in the container; symbolic links never lead out of it.
type Archives interface {
	// StatPath describes what is at a path, without following a last symbolic link
	// unless the path ends in a slash or a dot. NotFound when nothing is there.
	StatPath(ctx context.Context, id, path string) (*container.PathStat, error)
	// CopyFrom writes a tar archive of a path to the writer that begin returns. It calls begin
	// once the path is known to be readable.
	CopyFrom(ctx context.Context, id, path string, begin func(*container.PathStat) io.Writer) error
	// CopyTo unpacks a tar archive, compressed or not, into a directory that exists.
	CopyTo(ctx context.Context, id, path string, archive io.Reader, opts CopyOptions) error
	// Export writes the root file system as a tar archive, without mounts.
	Export(ctx context.Context, id string, w io.Writer) error
	// Changes lists what differs from the image.
	Changes(ctx context.Context, id string) ([]container.FilesystemChange, error)
}

// VolumeArchives is like Archives for a local volume, whether or not a container mounts it. Paths are relative to
// its root, and no symbolic link leads out of it. A volume that a transfer has locked is refused. A runtime need not
// have it.
type VolumeArchives interface {
	// StatInVolume returns nil if the volume has nothing at the path.
	StatInVolume(ctx context.Context, volume, path string) (*container.PathStat, error)
	CopyFromVolume(ctx context.Context, volume, path string, to io.Writer) error
	// CopyToVolume gives the files the owner of the directory, unless keepOwners is set.
	CopyToVolume(ctx context.Context, volume, dir string, archive io.Reader, keepOwners bool) error
}

// WriteFinder finds the files that a container has written. A runtime need not have it.
type WriteFinder interface {
	// FindWrite returns a regular file at or below a path that was modified after a time, or "". The zero
	// time stands for the container's start. It skips other mounts below the path. NotFound when nothing is there.
	FindWrite(ctx context.Context, id, path string, since time.Time) (string, error)
}

// CopyOptions controls how an archive is unpacked.
type CopyOptions struct {
	// KeepKind refuses to replace a directory by something else and the reverse.
	KeepKind bool
	// OwnByUser makes the container's user the owner of all files, instead of the owners in the archive.
	OwnByUser bool
}
