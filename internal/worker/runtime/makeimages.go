package runtime

import (
	"context"
	"io"

	"github.com/moby/moby/api/types/container"
)

// ImageMaker makes images of files, without a Dockerfile.
type ImageMaker interface {
	// Commit makes an image of what a container has changed in its own image, and returns its id. The processes
	// of the container are paused meanwhile if pause is set.
	Commit(ctx context.Context, container string, pause bool, img NewImage) (id string, err error)
	// ImportImage makes an image of one layer from an archive of a file system, compressed or not, and returns
	// its id.
	ImportImage(ctx context.Context, archive io.Reader, img NewImage) (id string, err error)
}

// NewImage holds the metadata of an image to create.
type NewImage struct {
	// Name is a reference; empty gives it none.
	Name string
	// Platform is what the image is for, as OS/ARCH[/VARIANT]; empty is the container's or the machine's.
	Platform string
	// Config is completed from the container's, if there is one; it may be nil.
	Config *container.Config
	// Changes are instructions of Dockerfiles that change Config.
	Changes         []string
	Author, Comment string
}
