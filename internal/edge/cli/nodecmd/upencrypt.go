package nodecmd

import (
	"context"
	"errors"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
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
