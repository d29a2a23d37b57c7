package main

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"strings"

	"github.com/containerd/containerd/v2/pkg/oci"
	resourcestypes "github.com/moby/buildkit/executor/resources/types"
	"github.com/moby/buildkit/solver/pb"
	"github.com/moby/buildkit/util/network"
	specs "github.com/opencontainers/runtime-spec/specs-go"
)

// networks are what build steps can ask for. Those that ask for nothing get what `docker run` gives.
func networks(d *daemon) map[pb.NetMode]network.Provider {
	return map[pb.NetMode]network.Provider{
		pb.NetMode_UNSET: nodeNetwork{d},
		pb.NetMode_HOST:  understood{network.NewHostProvider()},
		pb.NetMode_NONE:  understood{network.NewNoneProvider()},
	}
}

// understoodVersion is an OCI runtime spec version that every runtime supports. BuildKit writes the newest, but
// uses none of its new features.
const understoodVersion = "1.1.0"

// understood are networks whose build steps every runtime understands.
type understood struct{ network.Provider }

func (u understood) New(ctx context.Context, hostname string, opt network.NamespaceOptions) (network.Namespace, error) {
	n, err := u.Provider.New(ctx, hostname, opt)
	return understoodStep{n}, err
}

type understoodStep struct{ network.Namespace }

func (u understoodStep) Set(spec *specs.Spec) error {
	spec.Version = understoodVersion
	return u.Namespace.Set(spec)
}

// networkMark prefixes the host name of build steps that must join a named network. The host name is the only
// build option that BuildKit passes to the network provider. It is random, since a Dockerfile can set the host name too.
var networkMark = rand.Text() + ":" //nolint:gochecknoglobals // constant for the process

func markNetwork(name, hostname string) string { return networkMark + name + "/" + hostname }

type networkKey struct{}

// withNetwork returns the context and the host name of a step whose host name may be marked.
func withNetwork(ctx context.Context, hostname string) (context.Context, string) {
	marked, ok := strings.CutPrefix(hostname, networkMark)
	if !ok {
		return ctx, hostname
	}
	name, hostname, _ := strings.Cut(marked, "/")
	return context.WithValue(ctx, networkKey{}, name), hostname
}

// nodeNetwork connects build steps to the node's own network, or to the one that the build names.
type nodeNetwork struct{ daemon *daemon }

func (n nodeNetwork) New(ctx context.Context, _ string, _ network.NamespaceOptions) (network.Namespace, error) {
	name, _ := ctx.Value(networkKey{}).(string)
	return n.daemon.sandbox(ctx, name)
}

func (nodeNetwork) Close() error { return nil }

// Set implements network.Namespace.
func (s *sandbox) Set(spec *specs.Spec) error {
	spec.Version = understoodVersion
	if s.Resolver != "" {
		for i, m := range spec.Mounts {
			if m.Destination == "/etc/resolv.conf" {
				spec.Mounts[i].Source = s.resolverFile
			}
		}
	}
	return oci.WithLinuxNamespace(specs.LinuxNamespace{Type: specs.NetworkNamespace, Path: s.NetNS})(context.Background(), nil, nil, spec)
}

// Close implements network.Namespace.
func (s *sandbox) Close() error {
	err := s.held.Close()
	if s.resolverFile != "" {
		err = errors.Join(err, os.Remove(s.resolverFile))
	}
	return err
}

// Sample implements network.Namespace: traffic is not measured.
func (*sandbox) Sample() (*resourcestypes.NetworkSample, error) { return nil, nil } //nolint:nilnil // required by the interface
