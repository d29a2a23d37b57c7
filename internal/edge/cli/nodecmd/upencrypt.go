package nodecmd

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// applyEncryptAll applies --encrypt-all to a swarm that may have been created without it. want is the value for
// netspec.EncryptLabel, and empty without the flag.
func applyEncryptAll(ctx context.Context, c *client.Client, want string) error {
	switch want {
	case netspec.EncryptNone:
		return cmdutil.AllowUnencrypted(ctx, c)
	case netspec.EncryptAll:
		s, err := c.SwarmInspect(ctx, client.SwarmInspectOptions{})
		if err != nil {
			return err
		}
		if have := s.Swarm.Spec.Labels[netspec.EncryptLabel]; have != netspec.EncryptAll && have != netspec.WireGuard {
			return errors.New("the swarm was created without --encrypt-all: to encrypt its networks, run `skep net encrypt`")
		}
	}
	return nil
}

// ingressWait is how long a node that has joined may take to receive the ingress network.
const ingressWait = 2 * time.Second

// noteEncryption says whether the overlay traffic of a node that has joined over a public address is encrypted.
func noteEncryption(ctx context.Context, a *cmdutil.App, c *client.Client, s swarm.Info) {
	own, _ := netip.ParseAddr(s.NodeAddr)
	isPublic := func(manager swarm.Peer) bool {
		at, _ := netip.ParseAddrPort(manager.Addr) // zero for a name
		return netspec.Public(at.Addr())
	}
	if !netspec.Public(own) && !slices.ContainsFunc(s.RemoteManagers, isPublic) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, ingressWait)
	defer cancel()
	ingress, err := c.NetworkInspect(ctx, "ingress", client.NetworkInspectOptions{})
	for err != nil {
		if backoff.Sleep(ctx, ingressWait/20) != nil {
			return // the swarm may have none
		}
		ingress, err = c.NetworkInspect(ctx, "ingress", client.NetworkInspectOptions{})
	}
	if _, encrypted := ingress.Network.Options[netspec.EncryptedOption]; encrypted {
		a.Infof("the swarm encrypts its overlay traffic: keep UDP ports %s open between the nodes", netspec.WireGuardPorts())
	} else {
		a.Infof("others may read the overlay traffic of this swarm: to encrypt it, run `skep net encrypt` on a manager")
	}
}
