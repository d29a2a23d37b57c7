package takeover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
)

// inside is where a helper mounts a volume. The archive begins with the directory itself, so that its owner and mode
// are preserved.
const inside = "/" + skepclient.VolumeArchiveRoot

// mayShareHost reports whether the target may read the source's directories. The ID of a container proves that only
// between local sockets, because a cloned disk has the same IDs. In a user namespace, files have other owners on disk.
func (m *Move) mayShareHost() bool {
	remapped := slices.ContainsFunc(m.from.Info.SecurityOptions, func(o string) bool { return o == "name=userns" || o == "name=rootless" })
	return strings.HasPrefix(m.from.Host, "unix://") && strings.HasPrefix(m.to.Host, "unix://") && !remapped
}

// localImport returns a request that makes the target read the directory of a volume.
func (m *Move) localImport(action skepclient.ImportAction, name, container string) skepclient.VolumeImport {
	return skepclient.VolumeImport{
		Action: action, Volume: name, DockerRoot: m.from.Info.DockerRootDir, DockerVolume: name, DockerContainer: container,
	}
}

// stampedLabels returns the labels for the copy of a volume.
func (m *Move) stampedLabels(v volume.Volume, kind copyKind, at time.Time) map[string]string {
	all := map[string]string{}
	maps.Copy(all, v.Labels)
	all[RestLabel] = stamp{at, []string{m.from.Info.Name}, kind}.String()
	return all
}

// describeVolume creates a volume with the same mount as Docker's. The options may contain a password.
func (m *Move) describeVolume(ctx context.Context, v volume.Volume) error {
	_, err := m.to.API.VolumeCreate(ctx, client.VolumeCreateOptions{
		Name: v.Name, Driver: localDriver, DriverOpts: v.Options, Labels: m.stampedLabels(v, shared, m.from.now()),
	})
	return err
}

// copyBulk updates the target's hidden copy of a volume that is in use.
func (m *Move) copyBulk(ctx context.Context, name string) error {
	return m.withHelper(ctx, name, volumeMount(name, inside), func(helper string) error {
		m.o.Progress("volume %s: copying %s while it is in use", name, size(m.inspected[name].Size))
		if _, err := skepclient.New(m.to.API).ImportVolume(ctx, m.localImport(skepclient.ImportCopy, name, helper)); err != nil {
			return err
		}
		m.o.Say("copied the bulk of volume %s", name)
		return nil
	})
}

// copyVolume copies a volume. The target shows the copy only once it is complete.
func (m *Move) copyVolume(ctx context.Context, v volume.Volume) error {
	return m.withHelper(ctx, v.Name, volumeMount(v.Name, inside), func(helper string) error {
		begin, kind, suffix := time.Now(), complete, ""
		if m.o.Live {
			kind, suffix = trial, ", as a trial"
		}
		at, err := m.from.readClock(ctx)
		if err != nil {
			return err
		}
		if err := m.checkIdle(ctx, v.Name, at); err != nil {
			return err
		}
		if m.to.hasHelper(v.Name) {
			if err := removeHelper(ctx, m.to, helperName(v.Name)); err != nil {
				return err
			}
		}
		req := skepclient.VolumeArchive{Volume: v.Name, Labels: m.stampedLabels(v, kind, at), Replace: m.o.ReplaceVolumes}
		done, err := m.installLocally(ctx, req, helper, at)
		if err == nil && !done {
			err = m.sendVolume(ctx, req, helper, at)
		}
		if err == nil {
			m.o.Say("copied volume %s in %s%s", v.Name, time.Since(begin).Round(time.Second/10), suffix)
		}
		return err
	})
}

// checkIdle fails if a container of the source runs on a volume, or has started since a time. A trial allows that.
func (m *Move) checkIdle(ctx context.Context, name string, since time.Time) error {
	if m.o.Live {
		return nil
	}
	now := &Side{API: m.from.API}
	if err := now.readContainers(ctx, client.Filters{}.Add("volume", name)); err != nil {
		return err
	}
	if err := now.readDetails(ctx); err != nil {
		return err
	}
	if user := now.usedSince(name, since); user != "" {
		return fmt.Errorf("container %s has used it on Docker meanwhile, so it was not copied: stop that container", user)
	}
	return nil
}

// installLocally has the target copy the directory of a volume, and reports false if that is not on its host.
func (m *Move) installLocally(ctx context.Context, v skepclient.VolumeArchive, helper string, began time.Time) (bool, error) {
	if !m.mayShareHost() {
		return false, nil
	}
	m.o.Progress("volume %s: copying", v.Volume)
	req := m.localImport(skepclient.ImportInstall, v.Volume, helper)
	req.Labels, req.Replace = v.Labels, v.Replace
	_, err := skepclient.New(m.to.API).ImportVolume(ctx, req)
	if refusal, ok := errors.AsType[*skepclient.Error](err); ok && refusal.StatusCode == http.StatusBadRequest {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	ctx = context.WithoutCancel(ctx) // the label must not stay on a copy that is not what it says
	if err := m.checkIdle(ctx, v.Volume, began); err != nil {
		_, removal := m.to.API.VolumeRemove(ctx, v.Volume, client.VolumeRemoveOptions{})
		return false, errors.Join(err, removal)
	}
	return true, nil
}

// sendVolume passes the archive of a volume to the target. An interrupted copy starts over.
func (m *Move) sendVolume(ctx context.Context, v skepclient.VolumeArchive, helper string, began time.Time) error {
	data, err := m.from.API.CopyFromContainer(ctx, helper, client.CopyFromContainerOptions{SourcePath: inside})
	if err != nil {
		return fmt.Errorf("on Docker: %w", err)
	}
	defer data.Content.Close() //nolint:errcheck // only read
	verified := io.MultiReader(data.Content, finalCheck(func() error { return m.checkIdle(ctx, v.Volume, began) }))
	counted := &counter{r: verified, report: func(n int64) { m.o.Progress("volume %s: %s", v.Volume, size(n)) }}
	_, err = skepclient.New(m.to.API).ImportVolumeArchive(ctx, v, counted)
	return err
}

// finalCheck is an empty reader that fails if its function does.
type finalCheck func() error

func (f finalCheck) Read([]byte) (int, error) {
	if err := f(); err != nil {
		return 0, err
	}
	return 0, io.EOF
}
