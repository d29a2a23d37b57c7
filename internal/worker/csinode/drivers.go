package csinode

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/csidriver"
	"github.com/skep-dev/skep/internal/platform/tunnel"
)

const (
	// probeTimeout bounds the calls that find out whether a driver is ready.
	probeTimeout = 30 * time.Second
	// maxNameLine bounds the first line of a tunnel.
	maxNameLine = 512
)

// Endpoint is a running driver: a task or a managed plugin.
type Endpoint struct {
	// Name is the name that volumes use for the driver.
	Name string
	// Socket is the host's path of the driver's socket.
	Socket string
	// Node and Controller say which of the CSI services the driver provides.
	Node, Controller bool
	// Staged and Published are the directories below which the driver stages and publishes volumes.
	Staged, Published Dir
}

// Dir is a directory as the host and a driver see it.
type Dir struct{ Host, Driver string }

// driver is an endpoint that has responded.
type driver struct {
	Endpoint

	info *api.NodeCSIInfo // nil unless Node is set
}

func (e Endpoint) dial(ctx context.Context) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "unix", e.Socket)
}

// Register announces a driver from the time it is ready until ctx ends. Each failed attempt to reach it is passed to
// waiting.
func (n *Node) Register(ctx context.Context, e Endpoint, waiting func(error)) {
	d := &driver{Endpoint: e}
	for retry := backoff.New(backoff.Policy{First: 100 * time.Millisecond, Max: 2 * time.Second}); ; {
		err := d.probe(ctx)
		if ctx.Err() != nil {
			return
		}
		if waiting(err); err == nil {
			break
		}
		if retry.Wait(ctx) != nil {
			return
		}
	}
	n.cfg.Log.Info("CSI driver is ready", slog.String("driver", e.Name))
	n.change(func() { n.drivers = append(n.drivers, d) })
	n.cfg.Described()
	<-ctx.Done()
	n.change(func() { n.drivers = slices.DeleteFunc(n.drivers, func(other *driver) bool { return other == d }) })
	n.cfg.Described()
}

func (d *driver) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	client, err := csidriver.Open(d.dial)
	if err != nil {
		return err
	}
	defer client.Close()
	if err := client.Probe(ctx); err != nil || !d.Node {
		return err
	}
	d.info, err = client.NodeInfo(ctx)
	return err
}

// find returns the newest driver with a name that provides the controller service, or else the node service.
func (n *Node) find(name string, controller bool) (*driver, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, d := range slices.Backward(n.drivers) {
		if clustervol.SameDriver(d.Name, name) && (controller && d.Controller || !controller && d.Node) {
			return d, nil
		}
	}
	return nil, model.Errorf(model.Unavailable, "the CSI driver %s is not running on this node: if the node is paused or drained, activate it",
		name)
}

// Describe adds the drivers that are ready to a node's description, which must have an engine.
func (n *Node) Describe(description *api.NodeDescription) {
	n.mu.Lock()
	drivers := slices.Clone(n.drivers)
	n.mu.Unlock()
	slices.SortStableFunc(drivers, func(a, b *driver) int { return strings.Compare(a.Name, b.Name) })
	// A managed plugin is listed from its start, but the leader must not choose it before it is ready.
	description.Engine.Plugins = slices.DeleteFunc(description.GetEngine().GetPlugins(), func(p *api.PluginDescription) bool {
		return p.GetType() == volumespec.CSIControllerPlugin
	})
	var node, controller string // the last name of each kind; a driver has two tasks during a start-first update
	for _, d := range drivers {
		if d.Node && d.Name != node {
			info := proto.CloneOf(d.info)
			info.PluginName, node = d.Name, d.Name
			description.CsiInfo = append(description.CsiInfo, info)
		}
		if d.Controller && d.Name != controller {
			controller = d.Name
			description.Engine.Plugins = append(description.Engine.Plugins,
				&api.PluginDescription{Type: volumespec.CSIControllerPlugin, Name: d.Name})
		}
	}
}

// ServeController implements csidriver.TunnelHandler.
func (n *Node) ServeController(ctx context.Context, c *tunnel.Conn) error {
	in := bufio.NewReaderSize(c, maxNameLine)
	name, err := in.ReadSlice('\n')
	if err != nil {
		return fmt.Errorf("read the name of the CSI driver: %w", err)
	}
	d, err := n.find(strings.TrimSpace(string(name)), true)
	if err != nil {
		return err
	}
	conn, err := d.dial(ctx)
	if err != nil {
		return model.Wrap(model.Unavailable, err, "connect to the CSI driver "+d.Name)
	}
	// The end of either direction ends both. The gRPC client at the other end reports the failure.
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	go func() {
		_, _ = io.Copy(conn, in)
		_ = conn.Close()
	}()
	_, _ = io.Copy(c, conn)
	return nil
}
