// Package csidriver calls a CSI driver with the swarm's own types. It skips the calls that the driver does not
// announce, and keeps the values of secrets out of errors.
//
// A Driver holds one connection and no other state. It is safe for concurrent use, but the caller must make only one
// call at a time for each volume.
package csidriver

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// TunnelHandler is the name of the handler that connects a tunnel to a controller on a node. The first line that it
// receives is the name of the driver.
const TunnelHandler = "csi"

// Driver is a client of one CSI driver.
type Driver struct {
	conn       *grpc.ClientConn
	identity   csi.IdentityClient
	controller csi.ControllerClient
	node       csi.NodeClient
}

// Open returns a Driver that connects with dial on its first call. The caller must close it.
func Open(dial func(context.Context) (net.Conn, error)) (*Driver, error) {
	conn, err := grpc.NewClient("passthrough:///localhost", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return dial(ctx) }))
	if err != nil {
		return nil, fmt.Errorf("connect to the CSI driver: %w", err)
	}
	return &Driver{conn, csi.NewIdentityClient(conn), csi.NewControllerClient(conn), csi.NewNodeClient(conn)}, nil
}

// Close ends the connection and the calls on it.
func (d *Driver) Close() { _ = d.conn.Close() } // it fails only if it is closed already

// Probe returns an error unless the driver is ready.
func (d *Driver) Probe(ctx context.Context) error {
	resp, err := d.identity.Probe(ctx, new(csi.ProbeRequest))
	if err == nil && resp.GetReady() != nil && !resp.GetReady().GetValue() {
		return errors.New("the driver reports that it is not ready")
	}
	return failed("Probe", err, nil)
}

// Error is the failure of a call.
type Error struct {
	Method  string
	Code    codes.Code
	Message string
}

// Error returns the method, the message and the code.
func (e *Error) Error() string { return fmt.Sprintf("%s: %s (%s)", e.Method, e.Message, e.Code) }

// Refused reports whether err is a driver's final rejection of a request, which therefore had no effect.
func Refused(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && slices.Contains([]codes.Code{
		codes.InvalidArgument, codes.OutOfRange, codes.Unimplemented, codes.PermissionDenied, codes.Unauthenticated, codes.ResourceExhausted,
	}, e.Code)
}

// failed converts the error of a call, which may be nil. Users who may not read the secrets see the result.
func failed(method string, err error, secrets map[string]string) error {
	if err == nil {
		return nil
	}
	s := status.Convert(err)
	return &Error{Method: method, Code: s.Code(), Message: lifecycle.QuoteStart(s.Message(), slices.Sorted(maps.Values(secrets)))}
}

// unlessNotFound treats a volume or node that the driver does not know as released.
func unlessNotFound(err error) error {
	if status.Code(err) == codes.NotFound {
		return nil
	}
	return err
}

// capability converts Docker's scope, sharing mode and access type.
func capability(m *api.VolumeAccessMode) *csi.VolumeCapability {
	mode := csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
	switch exclusive := clustervol.Exclusive(m); {
	case exclusive && readOnly(m):
		mode = csi.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY
	case exclusive:
		mode = csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER
	case readOnly(m):
		mode = csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
	case m.GetSharing() == api.VolumeAccessMode_ONE_WRITER:
		mode = csi.VolumeCapability_AccessMode_MULTI_NODE_SINGLE_WRITER
	}
	c := &csi.VolumeCapability{
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode},
		AccessType: &csi.VolumeCapability_Block{Block: new(csi.VolumeCapability_BlockVolume)},
	}
	if fs := m.GetMount(); fs != nil {
		c.AccessType = &csi.VolumeCapability_Mount{
			Mount: &csi.VolumeCapability_MountVolume{FsType: fs.GetFsType(), MountFlags: fs.GetMountFlags()},
		}
	}
	return c
}

func readOnly(m *api.VolumeAccessMode) bool { return m.GetSharing() == api.VolumeAccessMode_READ_ONLY }
