package nodecmd

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// internetHeartbeat lets a node stay ready while its line drops for a few seconds.
const internetHeartbeat = 5 * time.Second

// swarmSpec returns the settings of a new swarm.
func (o upOptions) swarmSpec() swarm.Spec {
	var spec swarm.Spec
	if o.encrypt != "" {
		spec.Labels = map[string]string{netspec.EncryptLabel: o.encrypt}
	}
	if o.internet {
		return withInternet(spec)
	}
	return spec
}

// withInternet returns spec with the settings of --internet.
func withInternet(spec swarm.Spec) swarm.Spec {
	labels := map[string]string{}
	maps.Copy(labels, spec.Labels)
	labels[netspec.InternetLabel], labels[netspec.EncryptLabel] = "true", netspec.EncryptAll
	spec.Labels = labels
	spec.Dispatcher.HeartbeatPeriod = max(spec.Dispatcher.HeartbeatPeriod, internetHeartbeat)
	return spec
}

// ensureInternet applies --internet to a swarm that was created without it, and says which ports to open. Ignoring
// the flag there would leave traffic unencrypted that the user takes for encrypted.
func ensureInternet(ctx context.Context, a *cmdutil.App, c *client.Client) error {
	err := deploy.RetryConflict(ctx, func() error {
		s, err := c.SwarmInspect(ctx, client.SwarmInspectOptions{})
		if err != nil || s.Swarm.Spec.Labels[netspec.InternetLabel] == "true" {
			return err
		}
		_, err = c.SwarmUpdate(ctx, client.SwarmUpdateOptions{Version: s.Swarm.Version, Spec: withInternet(s.Swarm.Spec)})
		return err
	})
	if err != nil {
		return fmt.Errorf("apply --internet to the swarm: %w", err)
	}
	a.Infof("WireGuard encrypts every overlay network: on public nodes, open UDP ports %s", netspec.WireGuardPorts())
	return nil
}
