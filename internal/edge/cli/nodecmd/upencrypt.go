package nodecmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// applyEncryptAll applies --encrypt-all to a swarm that was created with another setting. want is the value for
// netspec.EncryptLabel, and empty without the flag.
func applyEncryptAll(ctx context.Context, a *cmdutil.App, c *client.Client, want string) error {
	if want == "" {
		return nil
	}
	err := deploy.RetryConflict(ctx, func() error {
		s, err := c.SwarmInspect(ctx, client.SwarmInspectOptions{})
		if err != nil {
			return err
		}
		spec := s.Swarm.Spec
		have := spec.Labels[netspec.EncryptLabel]
		switch {
		case have == want, have == netspec.WireGuard && want == netspec.EncryptAll:
			return nil
		case want == netspec.EncryptAll:
			return errors.New("it already has unencrypted networks: run `skep net encrypt`")
		case spec.Labels[netspec.InternetLabel] == "true":
			return errors.New("it spans the Internet, so all its overlay networks are encrypted")
		}
		if spec.Labels == nil {
			spec.Labels = map[string]string{}
		}
		spec.Labels[netspec.EncryptLabel] = want
		if _, err := c.SwarmUpdate(ctx, client.SwarmUpdateOptions{Version: s.Swarm.Version, Spec: spec}); err != nil {
			return err
		}
		a.Infof("the swarm now allows unencrypted traffic between public addresses; encrypted networks stay encrypted")
		return nil
	})
	if err != nil {
		return fmt.Errorf("apply --encrypt-all to the swarm: %w", err)
	}
	return nil
}
