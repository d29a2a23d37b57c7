package containerd

import (
	"context"
	"time"

	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	ctd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/core/snapshots/proxy"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/internal/platform/dataroot"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
)

// newClient returns a client of containerd, which connects when it is first used.
func newClient(address, namespace string) (*ctd.Client, error) {
	layers := new(durableLayers)
	client, err := ctd.New(address, ctd.WithDefaultNamespace(namespace), ctd.WithTimeout(20*time.Second), ctd.WithExtraDialOpts(dialOptions()),
		ctd.WithServices(ctd.WithSnapshotters(map[string]snapshots.Snapshotter{snapshotter: layers})))
	if err != nil {
		return nil, err
	}
	conn, _ := client.Conn().(grpc.ClientConnInterface) // it always is
	layers.Snapshotter = proxy.NewSnapshotter(snapshotsapi.NewSnapshotsClient(conn), snapshotter)
	return client, nil
}

// durableLayers syncs the files of a layer before containerd records it as complete. containerd syncs only that record, so
// a power loss would leave a layer with empty files, which it never unpacks again. Doing it in the client also covers an
// external containerd, and one that an older daemon has started.
type durableLayers struct{ snapshots.Snapshotter }

// Commit implements snapshots.Snapshotter.
func (d *durableLayers) Commit(ctx context.Context, name, key string, opts ...snapshots.Opt) error {
	mounts, err := d.Mounts(ctx, key)
	if err != nil {
		return err
	}
	if err := dataroot.Sync(archive.Layers(mounts)[0]); err != nil {
		return err
	}
	return d.Snapshotter.Commit(ctx, name, key, opts...)
}
