package load

import (
	"context"
	"fmt"
	"io"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/tunnel"
)

// maxQuery is the maximum size of a query, which may list many services.
const maxQuery = 4 << 20

// Serve serves one LoadQuery from a manager.
func (k *Keeper) Serve(_ context.Context, c *tunnel.Conn) error {
	q := new(skepv1.LoadQuery)
	if err := receive(c, q); err != nil {
		return err
	}
	answer := k.Answer(q)
	answer.Disk = diskSpace(k.dataRoot)
	return send(c, answer)
}

// diskSpace returns the space on the file system of a directory, or nil if it is unknown.
func diskSpace(dir string) *skepv1.DiskSpace {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return nil // the host checks report it
	}
	size := uint64(fs.Bsize)
	return &skepv1.DiskSpace{SizeBytes: fs.Blocks * size, FreeBytes: fs.Bavail * size}
}

func receive(c io.Reader, q proto.Message) error {
	data, err := io.ReadAll(io.LimitReader(c, maxQuery))
	if err != nil {
		return fmt.Errorf("receive load query: %w", err)
	}
	if err := proto.Unmarshal(data, q); err != nil {
		return model.Wrap(model.Invalid, err, "receive load query")
	}
	return nil
}

func send(c io.Writer, answer proto.Message) error {
	data, err := proto.Marshal(answer)
	if err != nil {
		return fmt.Errorf("send load report: %w", err)
	}
	_, err = c.Write(data)
	return err
}
