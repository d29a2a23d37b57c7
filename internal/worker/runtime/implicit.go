package runtime

import (
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/registry"
)

// VolumeRenewer prepares implicit volumes, which Create leaves empty. A runtime need not have it.
type VolumeRenewer interface {
	// RenewVolumes must precede the first start of a task's container, and follow the end of the others in its slot. An
	// implicit volume to which no task has written gets the files that predecessor has written to its anonymous volume at
	// the same path, or else those of the image. predecessor is the ID of a container, or "".
	RenewVolumes(ctx context.Context, id, predecessor string) error
}

// LayerMeasurer looks at the file system of a container. A runtime need not have it.
type LayerMeasurer interface {
	// WrittenToLayer is like VolumeContents.WrittenFiles for a container's own layer. It counts new files and changed
	// databases, outside the directories for temporary files, caches and logs.
	WrittenToLayer(ctx context.Context, id string) (Written, error)
}

// Written describes the files that containers have written to one place.
type Written struct {
	Files, Bytes uint64
	// Database is the path of a file of a database, and Largest that of the largest file. Each is "" if there is none.
	Database, Largest string
}

// VolumesValue returns the value of VolumesAnnotation for some paths.
func VolumesValue(paths []string) string {
	return strings.Join(slices.Sorted(slices.Values(paths)), "\x00")
}

// DeclaredVolumes returns the paths in the VolumesAnnotation of an image.
func DeclaredVolumes(image *registry.DistributionInspect) []string {
	return strings.FieldsFunc(image.Descriptor.Annotations[VolumesAnnotation], func(r rune) bool { return r == 0 })
}
