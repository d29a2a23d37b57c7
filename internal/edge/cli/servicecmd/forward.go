package servicecmd

import (
	"context"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func forwardCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "forward SERVICE|TASK [LOCAL:]PORT",
		Short: "Forward a local port to a task on any node",
		Long: `Listen on a TCP port of 127.0.0.1, and forward each connection to PORT in a running task, until you
interrupt the command. The service is not changed, and need not publish the port. LOCAL is PORT by
default, and 0 picks a free one.

The task is chosen as by skep exec, again for each connection, and the command needs the same permission.
The task sees the connections as coming from its own loopback address. Every user of this computer can
connect to the local port.`,
		Example: `  skep forward shop_db 5432
  skep forward shop_web.2 8080:80`,
		Args: cmdutil.Args(2, 2),
		RunE: func(c *cobra.Command, given []string) error {
			local, port, err := parsePorts(given[1])
			if err != nil {
				return err
			}
			a.SeparateConnections = true
			d, node, err := a.ManagerInfo(c.Context())
			if err != nil {
				return err
			}
			f := &forwarder{app: a, daemon: d, nodeID: node.NodeID, target: given[0], port: port}
			return f.run(c.Context(), local)
		},
	}
}

// parsePorts parses [LOCAL:]PORT.
func parsePorts(text string) (local, port uint64, _ error) {
	first, second, hasLocal := strings.Cut(strings.TrimSuffix(text, "/tcp"), ":")
	if !hasLocal {
		second = first
	}
	local, localErr := strconv.ParseUint(first, 10, 16)
	port, err := strconv.ParseUint(second, 10, 16)
	if localErr != nil || err != nil || port == 0 {
		return 0, 0, fmt.Errorf("%.40q is not a TCP port: use PORT or LOCAL:PORT, such as 5432 or 8080:80", text)
	}
	return local, port, nil
}

// forwarder forwards connections to a port of a service or task.
type forwarder struct {
	app            *cmdutil.App
	daemon         *client.Client
	nodeID, target string
	port           uint64
	printing       sync.Mutex
}

// run serves a local port until ctx ends or the user loses the permission.
func (f *forwarder) run(ctx context.Context, local uint64) error {
	probe, _, err := f.dial(ctx)
	if err != nil {
		return err
	}
	_ = probe.Close() // it has shown that forwarding works
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp4", fmt.Sprintf("127.0.0.1:%d", local))
	if err != nil {
		return fmt.Errorf("%w: choose another local port, or a free one with `skep forward %s 0:%d`", err, f.target, f.port)
	}
	var connections sync.WaitGroup
	defer connections.Wait()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	line := fmt.Appendf(nil, "forwarding %s to port %d of %s\n", listener.Addr(), f.port, f.target)
	if f.app.JSON {
		line = cmdutil.JSONLine(map[string]any{"address": listener.Addr().String(), "target": f.target, "port": f.port})
	}
	if _, err := f.app.Out.Write(line); err != nil {
		return fmt.Errorf("print: %w", err)
	}
	for {
		conn, err := listener.Accept()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			return err
		}
		connections.Go(func() {
			err := f.serve(ctx, conn)
			if errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err) {
				stop(err)
			} else if err != nil && ctx.Err() == nil {
				f.printing.Lock()
				defer f.printing.Unlock()
				f.app.Infof("connection not forwarded: %v", err)
			}
		})
	}
}

// serve forwards one connection, and closes it.
func (f *forwarder) serve(ctx context.Context, local net.Conn) error {
	defer local.Close() //nolint:errcheck // nothing is buffered
	remote, input, err := f.dial(ctx)
	if err != nil {
		return err
	}
	defer remote.Close() //nolint:errcheck // nothing is buffered
	defer context.AfterFunc(ctx, func() { _, _ = local.Close(), remote.Close() })()
	go func() { // ends when either connection is closed
		_, err := io.Copy(remote, local)
		if half, ok := remote.(interface{ CloseWrite() error }); !ok || err != nil || half.CloseWrite() != nil {
			_ = remote.Close() // ends the other direction
		}
	}()
	_, _ = io.Copy(local, input) // the programs at the ends report a broken connection
	return nil
}

// dial connects to the port of a running task. input is what the task sends.
func (f *forwarder) dial(ctx context.Context) (_ net.Conn, input io.Reader, _ error) {
	t, err := pickTask(ctx, f.daemon, f.target, f.nodeID)
	if err != nil {
		return nil, nil, err
	}
	return dialUpgrade(ctx, f.daemon, fmt.Sprintf("/containers/%s/forward?port=%d", t.Status.ContainerStatus.ContainerID, f.port), nil)
}
