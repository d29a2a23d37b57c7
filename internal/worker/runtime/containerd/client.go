package containerd

import (
	"time"

	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	ctd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/core/snapshots/proxy"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/internal/platform/dataroot"
)

// newClient returns a client of containerd, which connects when it is first used.
func newClient(address, namespace string) (*ctd.Client, error) {
	layers := newDurableLayers(dataroot.Sync)
	client, err := ctd.New(address, ctd.WithDefaultNamespace(namespace), ctd.WithTimeout(20*time.Second), ctd.WithExtraDialOpts(dialOptions()),
		ctd.WithServices(ctd.WithSnapshotters(map[string]snapshots.Snapshotter{snapshotter: layers})))
	if err != nil {
		return nil, err
	}
	conn, _ := client.Conn().(grpc.ClientConnInterface) // it always is
	layers.Snapshotter = proxy.NewSnapshotter(snapshotsapi.NewSnapshotsClient(conn), snapshotter)
	return client, nil
}
