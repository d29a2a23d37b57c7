package containerd

import (
	"context"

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
