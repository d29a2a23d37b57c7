package takeover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"
)

const (
	localDriver = "local"
	// inside is where a helper container mounts the volume. The archive begins with the directory itself, so that its
	// owner and mode are preserved.
	inside = "/skep-import"
	// anonymous is the length of the names that Docker generates.
	anonymousLength = 64
)

// helperName returns the name of a volume's helper container, which exists as long as the copy is incomplete.
func helperName(volume string) string { return "skep-import." + volume }

// volumes plans to copy the named volumes.
func (m *Move) volumes(decisions []*decision) {
	list := slices.Clone(m.from.volumes)
	slices.SortFunc(list, func(a, b volume.Volume) int { return cmp.Compare(a.Name, b.Name) })
	for _, v := range list {
		if len(v.Name) == anonymousLength {
			continue
		}
		s := Step{Kind: "volume", Name: v.Name}
		if s.State, s.Why = m.volume(&v, decisions); s.State == Copy {
			s.do = func(ctx context.Context) error { return m.copyVolume(ctx, v) }
			if mounted(v.Options) {
				s.do = func(ctx context.Context) error { return m.describeVolume(ctx, v) }
			}
		}
		m.add(s)
	}
}

// mounted reports whether a volume's options specify where its data is: on a server, a disk or in a directory.
func mounted(options map[string]string) bool { return options["type"] != "" && options["device"] != "" }

// describeVolume creates a volume with the same mount as Docker's. The options may contain a password.
func (m *Move) describeVolume(ctx context.Context, v volume.Volume) error {
	_, err := m.to.API.VolumeCreate(ctx,
		client.VolumeCreateOptions{Name: v.Name, Driver: localDriver, DriverOpts: v.Options, Labels: v.Labels})
	return err
}

// volume plans the step for one volume. It is copied once, while nothing writes to it: data on the target is
// replaced only if the user requests that. For a volume backed by a mount, only the options are copied. Both
// engines then share the data, which must not be written from both sides, not even for a trial.
func (m *Move) volume(v *volume.Volume, decisions []*decision) (State, string) {
	if v.Driver != localDriver {
		return Left, "it comes from the driver " + v.Driver
	}
	shared := mounted(v.Options)
	writers := m.from.users(v.Name)
	begun := slices.ContainsFunc(m.to.containers, func(c container.Summary) bool { return containerName(c) == helperName(v.Name) })
	there := m.to.volume(v.Name) != nil && !begun
	if there && !shared {
		switch here := m.to.users(v.Name); {
		case len(here) > 0 && m.o.ReplaceVolumes:
			return Left, "it is not replaced, because " + here[0].name + " uses it on Skep"
		case len(here) > 0:
			return There, "used by " + here[0].name
		case m.o.ReplaceVolumes:
		case len(writers) > 0:
			return Waits, "Skep has a copy, and Docker has written to its own since: --replace-volumes copies it again, and deletes what Skep has"
		default:
			return There, ""
		}
	}
	for _, w := range writers {
		stops := slices.ContainsFunc(decisions, func(f *decision) bool { return f.stop && w.service && f.s.Spec.Name == w.name })
		switch {
		case m.o.Live && !shared || stops:
		case w.service:
			return Waits, fmt.Sprintf("service %s uses it on Docker: --stop-source stops services", w.name)
		default:
			return Waits, fmt.Sprintf("container %s uses it: stop that first, with `%s`", w.name,
				shell(append(slices.Clone(m.from.Docker), "stop", w.name)))
		}
	}
	switch {
	case there && shared:
		return There, ""
	case shared:
		return Copy, "its options: the data stays at " + v.Options["device"]
	}
	return Copy, ""
}

// copyVolume copies a volume's data through a container on each side, which never runs. An interrupted copy starts
// over.
func (m *Move) copyVolume(ctx context.Context, v volume.Volume) error {
	begin := time.Now()
	image, err := m.anyImage(ctx, m.from)
	if err != nil {
		return err
	}
	reader, err := makeHelper(ctx, m.from, image, v.Name, true, nil)
	if err != nil {
		return fmt.Errorf("on Docker: %w", err)
	}
	defer func() { _ = removeHelper(context.WithoutCancel(ctx), m.from, reader) }() // it never ran, and has nothing
	if err := removeHelper(ctx, m.to, helperName(v.Name)); err != nil {
		return err
	}
	if m.to.volume(v.Name) != nil { // left by an interrupted attempt, or to be replaced
		if _, err := m.to.API.VolumeRemove(ctx, v.Name, client.VolumeRemoveOptions{}); err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}
	if image, err = m.anyImage(ctx, m.to); err != nil {
		return err
	}
	stamped := map[string]string{RestLabel: stamp{m.from.now(), []string{m.from.Info.Name}}.String()}
	for key, value := range v.Labels {
		stamped[key] = cmp.Or(stamped[key], value)
	}
	writer, err := makeHelper(ctx, m.to, image, v.Name, false, stamped)
	if err != nil {
		return err
	}
	data, err := m.from.API.CopyFromContainer(ctx, reader, client.CopyFromContainerOptions{SourcePath: inside})
	if err != nil {
		return fmt.Errorf("on Docker: %w", err)
	}
	defer data.Content.Close() //nolint:errcheck // read to its end
	counted := &counter{r: data.Content, report: func(n int64) { m.o.Progress("volume %s: %s", v.Name, units.HumanSize(float64(n))) }}
	if _, err := m.to.API.CopyToContainer(ctx, writer, client.CopyToContainerOptions{DestinationPath: "/", Content: counted}); err != nil {
		return errors.Join(err, counted.err)
	}
	if err := removeHelper(ctx, m.to, writer); err != nil {
		return err
	}
	m.o.Say("copied volume %s, %s in %s", v.Name, units.HumanSize(float64(counted.n)), time.Since(begin).Round(time.Second/10))
	return nil
}

// makeHelper creates the container through which a volume is accessed.
func makeHelper(ctx context.Context, at *Side, image, name string, readOnly bool, labels map[string]string) (string, error) {
	made, err := at.API.ContainerCreate(ctx, client.ContainerCreateOptions{
		Name:   helperName(name),
		Config: &container.Config{Image: image, Cmd: []string{"true"}, Labels: map[string]string{RestLabel: "volume"}},
		HostConfig: &container.HostConfig{
			NetworkMode: "none",
			Mounts: []mount.Mount{{
				Type: mount.TypeVolume, Source: name, Target: inside, ReadOnly: readOnly,
				VolumeOptions: &mount.VolumeOptions{NoCopy: true, Labels: labels},
			}},
		},
	})
	if errdefs.IsConflict(err) && readOnly { // left by an attempt that was killed
		if err := removeHelper(ctx, at, helperName(name)); err != nil {
			return "", err
		}
		return makeHelper(ctx, at, image, name, false, labels)
	}
	if err != nil {
		return "", err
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

// anyImage returns an image that the engine has: a container needs one even if it never runs.
func (m *Move) anyImage(ctx context.Context, at *Side) (string, error) {
	list, err := at.API.ImageList(ctx, client.ImageListOptions{})
	if err != nil {
		return "", fmt.Errorf("list images: %w", err)
	}
	if len(list.Items) == 0 {
		return "", fmt.Errorf("the engine at %s has no image, and volumes are reached through a container: pull or load any image there", at.Host)
	}
	return list.Items[0].ID, nil
}

// counter reports the amount read, once per second.
type counter struct {
	r      io.Reader
	n      int64
	err    error // the read error
	last   time.Time
	report func(n int64)
}

func (c *counter) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.n += int64(n)
	if now := time.Now(); now.Sub(c.last) > time.Second {
		if !c.last.IsZero() {
			c.report(c.n)
		}
		c.last = now
	}
	if err != nil && err != io.EOF {
		c.err = err
	}
	return n, err
}
