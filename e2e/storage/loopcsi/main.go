// Command loopcsi is a strict CSI driver for tests. Its volumes are files in a directory that all nodes share, and it
// attaches them as loop devices.
//
// It refuses calls that are out of order or attach a single-node volume twice, and appends
// each such call to the file "violations" in that directory. The file "events" lists the calls that succeeded. While a
// file "fail-METHOD" exists, that method fails with the file's text.
//
// A volume that is detached while it is still mounted gets a new file, as real storage cuts off the former node.
package main

import (
	"context"
	"flag"
	"fmt"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
)

func main() {
	d := new(driver)
	flag.StringVar(&d.dir, "store", "/store", "the directory that all nodes share")
	flag.StringVar(&d.node, "node", os.Getenv("NODE"), "the ID of this node")
	flag.StringVar(&d.password, "password", "", "the value that the secret with the key password must have")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if err := d.serve(ctx, strings.TrimPrefix(os.Getenv("CSI_ENDPOINT"), "unix://")); err != nil {
		fmt.Fprintln(os.Stderr, "loopcsi:", err)
		os.Exit(1)
	}
}

type driver struct {
	csi.UnimplementedIdentityServer
	csi.UnimplementedControllerServer
	csi.UnimplementedNodeServer

	dir, node, password string
}

func (d *driver) serve(ctx context.Context, socket string) error {
	if err := os.WriteFile(d.path("node-"+d.node), nil, 0o600); err != nil {
		return err
	}
	_ = os.Remove(socket) // of an earlier run
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", socket)
	if err != nil {
		return err
	}
	server := grpc.NewServer(grpc.UnaryInterceptor(d.intercept))
	csi.RegisterIdentityServer(server, d)
	csi.RegisterControllerServer(server, d)
	csi.RegisterNodeServer(server, d)
	context.AfterFunc(ctx, server.GracefulStop)
	return server.Serve(listener)
}

func (*driver) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: "loop.skep.test", VendorVersion: "1"}, nil
}

func (*driver) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return new(csi.ProbeResponse), nil
}

func (*driver) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	return &csi.GetPluginCapabilitiesResponse{Capabilities: []*csi.PluginCapability{
		{Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: csi.PluginCapability_Service_CONTROLLER_SERVICE}}},
		{Type: &csi.PluginCapability_VolumeExpansion_{
			VolumeExpansion: &csi.PluginCapability_VolumeExpansion{Type: csi.PluginCapability_VolumeExpansion_ONLINE},
		}},
	}}, nil
}
