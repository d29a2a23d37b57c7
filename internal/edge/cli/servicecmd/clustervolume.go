package servicecmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// volumePoll is how often a command reads a cluster volume while it waits for the driver.
const volumePoll = 200 * time.Millisecond

func volumeGrowCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "grow VOLUME SIZE",
		Short: "Make a cluster volume larger",
		Long: `Make a cluster volume larger, and wait until its CSI driver has done so. The node then grows the file
system, also while a task uses it.

If the driver fails, the swarm keeps trying. To withdraw the request, give the size 0.`,
		Example: `  skep volume grow shop_data 50G`,
		Args:    cmdutil.Args(2, 2),
		RunE:    func(c *cobra.Command, given []string) error { return growVolume(c.Context(), a, given[0], given[1]) },
	}
}

func growVolume(ctx context.Context, a *cmdutil.App, name, text string) error {
	size, err := units.RAMInBytes(text)
	if err != nil || size < 0 {
		return fmt.Errorf("%q is not a size: write a number with a unit, such as 50G", text)
	}
	d, err := a.Manager(ctx)
	if err != nil {
		return err
	}
	found, err := d.VolumeInspect(ctx, name, client.VolumeInspectOptions{})
	if err != nil {
		return err
	}
	v := found.Volume.ClusterVolume
	if v == nil {
		return fmt.Errorf("volume %s is not a cluster volume: only those can grow", name)
	}
	sizes := &volume.CapacityRange{RequiredBytes: size}
	if old := v.Spec.CapacityRange; old != nil && old.LimitBytes > 0 {
		sizes.LimitBytes = max(old.LimitBytes, size)
	}
	v.Spec.CapacityRange = sizes
	if _, err := d.VolumeUpdate(ctx, v.ID, client.VolumeUpdateOptions{Version: v.Version, Spec: &v.Spec}); err != nil {
		return err
	}
	grown, err := awaitVolume(ctx, d, v.ID, func(info *volume.Info) bool { return info.CapacityBytes >= size })
	if err != nil && ctx.Err() != nil {
		return cmdutil.Unfinished(err, "volume "+name+" continues to grow: `docker volume inspect "+name+"` shows its size")
	}
	if err != nil {
		return fmt.Errorf("volume %s: %w. The swarm keeps trying", name, err)
	}
	return a.PrintResponse(grown, func() error {
		a.Infof("volume %s has %s", name, units.BytesSize(float64(grown.ClusterVolume.Info.CapacityBytes)))
		return nil
	})
}

// awaitVolume returns a cluster volume once its storage exists and satisfies done, or the error of its driver.
func awaitVolume(ctx context.Context, d *client.Client, id string, done func(*volume.Info) bool) (volume.Volume, error) {
	for first := true; ; first = false {
		found, err := d.VolumeInspect(ctx, id, client.VolumeInspectOptions{})
		if err != nil {
			return volume.Volume{}, err
		}
		if info := found.Volume.ClusterVolume.Info; info != nil && done(info) {
			return found.Volume, nil
		}
		if failure, failed := found.Volume.Status["Error"].(string); failed && !first { // the first may be of an earlier request
			return volume.Volume{}, errors.New(failure)
		}
		if err := backoff.Sleep(ctx, volumePoll); err != nil {
			return volume.Volume{}, err
		}
	}
}

// adoption holds the flags of skep volume adopt.
type adoption struct {
	driver, group, scope, sharing, kind, fsType string
	context, secrets, topology                  []string
}

func volumeAdoptCommand(a *cmdutil.App) *cobra.Command {
	var o adoption
	c := &cobra.Command{
		Use:   "adopt NAME ID",
		Short: "Make existing storage a cluster volume",
		Long: `Make existing storage a cluster volume. ID is the CSI driver's ID of the storage, which
docker volume inspect shows as VolumeID, and Kubernetes as volumeHandle.

No other swarm or cluster may use the storage. docker volume rm later deletes it like that of any cluster
volume; docker volume rm --force keeps it.`,
		Example: `  skep volume adopt shop_data vol-0a1b2c3d --driver ebs --topology topology.kubernetes.io/zone=eu-west-1a`,
		Args:    cmdutil.Args(2, 2),
		RunE:    func(c *cobra.Command, given []string) error { return o.run(c.Context(), a, given[0], given[1]) },
	}
	f := c.Flags()
	f.StringVar(&o.driver, "driver", "", "name of the CSI driver (required)")
	f.StringVar(&o.group, "group", "", "group of the volume")
	f.StringVar(&o.scope, "scope", "single", "nodes that may use it at a time: single or multi")
	f.StringVar(&o.sharing, "sharing", "none", "tasks that may use it at a time: none, readonly, onewriter or all")
	f.StringVar(&o.kind, "type", "mount", "how containers get it: mount or block")
	f.StringVar(&o.fsType, "fs-type", "", "its file system, if that is not the driver's default")
	f.StringArrayVar(&o.context, "context", nil, "attribute that the driver needs to attach it, as KEY=VALUE (repeatable)")
	f.StringArrayVar(&o.secrets, "secret", nil, "secret for the driver, as KEY=SECRET (repeatable)")
	f.StringArrayVar(&o.topology, "topology", nil, "segment that a node needs to reach it, as KEY=VALUE (repeatable)")
	return c
}

func (o *adoption) request(name, id string) (client.VolumeCreateOptions, error) {
	var errs []error
	pairs := func(flag string, list []string) map[string]string {
		values := map[string]string{}
		for _, pair := range list {
			key, value, ok := strings.Cut(pair, "=")
			values[key] = value
			if !ok || key == "" {
				errs = append(errs, fmt.Errorf("--%s %s must be KEY=VALUE", flag, pair))
			}
		}
		return values
	}
	mode := &volume.AccessMode{Scope: volume.Scope(o.scope), Sharing: volume.SharingMode(o.sharing)}
	switch {
	case o.driver == "":
		errs = append(errs, errors.New("name the CSI driver with --driver"))
	case o.kind == "mount":
		mode.MountVolume = &volume.TypeMount{FsType: o.fsType}
	case o.kind == "block" && o.fsType == "":
		mode.BlockVolume = new(volume.TypeBlock)
	default:
		errs = append(errs, errors.New("--type must be mount, or block without --fs-type"))
	}
	spec := &volume.ClusterVolumeSpec{Group: o.group, AccessMode: mode}
	for key, secret := range pairs("secret", o.secrets) {
		spec.Secrets = append(spec.Secrets, volume.Secret{Key: key, Secret: secret})
	}
	if segments := pairs("topology", o.topology); len(segments) > 0 {
		spec.AccessibilityRequirements = &volume.TopologyRequirement{Requisite: []volume.Topology{{Segments: segments}}}
	}
	req := client.VolumeCreateOptions{
		Name: name, Driver: o.driver, DriverOpts: pairs("context", o.context), Labels: map[string]string{clustervol.AdoptLabel: id},
		ClusterVolumeSpec: spec,
	}
	return req, errors.Join(errs...)
}

func (o *adoption) run(ctx context.Context, a *cmdutil.App, name, id string) error {
	req, err := o.request(name, id)
	if err != nil {
		return err
	}
	d, err := a.Manager(ctx)
	if err != nil {
		return err
	}
	created, err := d.VolumeCreate(ctx, req)
	if err != nil {
		return err
	}
	adopted, err := awaitVolume(ctx, d, created.Volume.ClusterVolume.ID, func(*volume.Info) bool { return true })
	if err != nil {
		_, undo := d.VolumeRemove(ctx, created.Volume.ClusterVolume.ID, client.VolumeRemoveOptions{Force: true}) // keeps the storage
		return errors.Join(fmt.Errorf("volume %s: %w", name, err), undo)
	}
	return a.PrintResponse(adopted, func() error {
		a.Infof("volume %s is the storage %s of driver %s", name, id, o.driver)
		return nil
	})
}
