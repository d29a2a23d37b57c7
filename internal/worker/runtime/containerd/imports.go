package containerd

import (
	"context"
	"io"

	"github.com/skep-dev/skep/client"
)

// ImportVolume takes a step in moving a volume between Docker Engine and this node.
func (e *Engine) ImportVolume(ctx context.Context, req *client.VolumeImport) (*client.VolumeImportResult, error) {
	ctx, done, err := e.step(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	return e.volumes.ImportVolume(ctx, req)
}

// ImportVolumeArchive makes a volume of a tar archive.
func (e *Engine) ImportVolumeArchive(ctx context.Context, req client.VolumeArchive, from io.Reader) error {
	if err := e.boot.await(ctx); err != nil { // not a step, because a shutdown must not wait for the sender
		return err
	}
	return e.volumes.ImportVolumeArchive(e.ns(ctx), req, from)
}
