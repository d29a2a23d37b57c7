package cmdutil

import (
	"context"
	"errors"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// AllowUnencrypted lets a swarm send overlay traffic over public addresses without encryption.
func AllowUnencrypted(ctx context.Context, c *client.Client) error {
	return deploy.RetryConflict(ctx, func() error {
		s, err := c.SwarmInspect(ctx, client.SwarmInspectOptions{})
		spec := s.Swarm.Spec
		if err != nil || spec.Labels[netspec.EncryptLabel] == netspec.EncryptNone {
			return err
		}
		if spec.Labels[netspec.InternetLabel] == "true" {
			return errors.New("the swarm was set up with --internet, so all its overlay networks must be encrypted")
		}
		if spec.Labels == nil {
			spec.Labels = map[string]string{}
		}
		spec.Labels[netspec.EncryptLabel] = netspec.EncryptNone
		_, err = c.SwarmUpdate(ctx, client.SwarmUpdateOptions{Version: s.Swarm.Version, Spec: spec})
		return err
	})
}
