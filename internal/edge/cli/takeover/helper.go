package takeover

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"
)

// A helper is a container that never runs. Docker's API gives access to files only through a container.

// helperName returns the name of the helper for an object. Version 1.0.0 left one on Skep beside an incomplete copy.
func helperName(object string) string { return "skep-import." + object }

func isHelper(c container.Summary) bool {
	return c.Labels[RestLabel] != "" && c.State == container.StateCreated
}

// hasHelper reports whether an engine has the helper for an object.
func (s *Side) hasHelper(object string) bool {
	return slices.ContainsFunc(s.containers, func(c container.Summary) bool { return containerName(c) == helperName(object) })
}

// volumeMount returns the read-only mount of a volume.
func volumeMount(name, target string) mount.Mount {
	return mount.Mount{Type: mount.TypeVolume, Source: name, Target: target, ReadOnly: true, VolumeOptions: &mount.VolumeOptions{NoCopy: true}}
}

// withHelper calls f with the ID of a helper on the source.
func (m *Move) withHelper(ctx context.Context, object string, files mount.Mount, f func(id string) error) error {
	id, err := m.makeHelper(ctx, object, files)
	if err != nil {
		return err
	}
	defer func() { _ = removeHelper(context.WithoutCancel(ctx), m.from, id) }() // or else the next attempt does
	return f(id)
}

// makeHelper creates a helper on the source, in the place of one that an earlier attempt has left.
func (m *Move) makeHelper(ctx context.Context, object string, files mount.Mount) (_ string, err error) {
	if m.helperImage == "" {
		m.helperImage, err = anyImage(ctx, m.from)
		if err != nil {
			return "", err
		}
	}
	o := client.ContainerCreateOptions{
		Name:       helperName(object),
		Config:     &container.Config{Image: m.helperImage, Cmd: []string{"true"}, Labels: map[string]string{RestLabel: string(files.Type)}},
		HostConfig: &container.HostConfig{NetworkMode: "none", Mounts: []mount.Mount{files}},
	}
	made, err := m.from.API.ContainerCreate(ctx, o)
	if errdefs.IsConflict(err) {
		err = removeHelper(ctx, m.from, o.Name)
		if err == nil {
			made, err = m.from.API.ContainerCreate(ctx, o)
		}
	}
	if err != nil {
		return "", fmt.Errorf("create container %s on Docker: %w", o.Name, err)
	}
	return made.ID, nil
}

func removeHelper(ctx context.Context, at *Side, id string) error {
	_, err := at.API.ContainerRemove(ctx, id, client.ContainerRemoveOptions{Force: true})
	if errdefs.IsNotFound(err) {
		return nil
	}
	return err
}

// anyImage returns an image for helpers. It prefers one without volumes, which each helper would leave behind.
func anyImage(ctx context.Context, at *Side) (string, error) {
	list, err := at.API.ImageList(ctx, client.ImageListOptions{})
	if err != nil {
		return "", fmt.Errorf("list images: %w", err)
	}
	if len(list.Items) == 0 {
		return "", errors.New("the Docker Engine has no image, and its files are reached through a container: pull or load any image there")
	}
	for _, i := range list.Items {
		if found, err := at.API.ImageInspect(ctx, i.ID); err == nil && (found.Config == nil || len(found.Config.Volumes) == 0) {
			return i.ID, nil
		}
	}
	return list.Items[0].ID, nil
}
