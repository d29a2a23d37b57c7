package servicecmd

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"
	archive "github.com/moby/go-archive"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/platform/readahead"
)

// This file finds the side of `skep cp` that is in the swarm.

// remoteFiles are the files of a task or a volume. Paths are as the user has typed them.
type remoteFiles interface {
	fmt.Stringer
	stat(ctx context.Context, name string) (_ fs.FileMode, exists bool, _ error)
	// read returns an archive whose names begin with the last element of name.
	read(ctx context.Context, name string) (io.ReadCloser, error)
	write(ctx context.Context, dir string, content io.Reader) error
}

// findRemote returns the volume that has a path of a service, a task or a volume, or else a running task.
func findRemote(ctx context.Context, a *cmdutil.App, name, file string, o copyOptions) (remoteFiles, error) {
	d, node, err := a.ManagerInfo(ctx)
	if err != nil {
		return nil, err
	}
	in := &volumeFiles{api: skepclient.New(d), at: skepclient.VolumePath{Volume: name, Node: o.node}, keepOwners: o.keepOwners}
	if o.node != "" {
		return in, nil
	}
	service, slot, err := findService(ctx, d, name)
	switch {
	case errdefs.IsNotFound(err):
		if _, err := d.TaskInspect(ctx, name, client.TaskInspectOptions{}); errdefs.IsNotFound(err) || isKnownVolume(ctx, in) {
			return in, nil
		}
	case err != nil:
		return nil, err
	default:
		if found, err := in.locate(ctx, service, slot, file, o.writes); found || err != nil {
			return in, err
		}
	}
	t, err := pickTask(ctx, d, name, node.NodeID)
	if err != nil {
		return nil, fmt.Errorf("%s is not in a local volume that a task has used, and %w", file, err)
	}
	if o.writes && mountAt(t.Spec, file) == nil {
		_, _ = fmt.Fprintf(a.Err, "warning: %s is not in a volume, so the files go to one task, and are lost when that is replaced\n", file)
	}
	return &taskFiles{docker: d, task: t, keepOwners: o.keepOwners}, nil
}

// isKnownVolume reports whether a name that also begins the ID of a task is that of a volume.
func isKnownVolume(ctx context.Context, in *volumeFiles) bool {
	_, exists, _ := in.stat(ctx, "/")
	return exists
}

// mountAt returns the innermost mount that has a path, or nil.
func mountAt(spec swarm.TaskSpec, file string) (found *mount.Mount) {
	if spec.ContainerSpec == nil {
		return nil
	}
	for i, m := range spec.ContainerSpec.Mounts {
		has := strings.HasPrefix(path.Clean(file)+"/", path.Clean(m.Target)+"/")
		if has && (found == nil || len(m.Target) > len(found.Target)) {
			found = &spec.ContainerSpec.Mounts[i]
		}
	}
	return found
}

// volumeFiles are the files of a volume.
type volumeFiles struct {
	api *skepclient.Client
	// at names the volume, and the directory in it that is mounted at target. target is "" if the user has named the volume.
	at         skepclient.VolumePath
	target     string
	keepOwners bool
	// nodeName is known after the first call.
	nodeName string
}

// locate selects the copy of the local volume in which a service has a path, and reports whether there is one. Without
// a slot, it prefers the home.
func (v *volumeFiles) locate(ctx context.Context, service swarm.Service, slot, file string, writes bool) (found bool, _ error) {
	m := mountAt(service.Spec.TaskTemplate, file)
	if m == nil || m.Type != mount.TypeVolume {
		return false, nil
	}
	records, err := v.api.ListVolumes(ctx, service.Spec.Name)
	if err != nil {
		return false, err
	}
	for _, c := range records.GetCopies() { // homes first
		if !slices.ContainsFunc(records.GetSlots(), func(r *skepv1.SlotVolumes) bool { return mountsCopy(r, slot, m.Source, c) }) {
			continue
		}
		if writes && m.ReadOnly {
			return false, fmt.Errorf("service %s mounts volume %s read-only: to write to it anyway, copy to %[2]s:PATH",
				service.Spec.Name, c.GetVolume())
		}
		v.at, v.target = skepclient.VolumePath{Volume: c.GetVolume(), Node: c.GetNodeId()}, path.Clean(m.Target)
		if m.VolumeOptions != nil {
			v.at.Path = m.VolumeOptions.Subpath
		}
		return true, nil
	}
	return false, nil
}

// mountsCopy reports whether a slot has a number, unless that is "", and uses a copy for the source of a mount.
func mountsCopy(r *skepv1.SlotVolumes, number, source string, c *skepv1.ListedCopy) bool {
	isSelected := number == "" || number == strconv.FormatUint(r.GetSlot(), 10)
	return isSelected && r.GetCurrent().GetNodeId() == c.GetNodeId() &&
		slices.ContainsFunc(r.GetCurrent().GetVolumes(), func(v *skepv1.LocalVolume) bool {
			return v.GetSource() == source && v.GetName() == c.GetVolume()
		})
}

// resolve returns the path in the volume for one that the user has typed. The root of the mount is its content.
func (v *volumeFiles) resolve(name string) skepclient.VolumePath {
	at, below := v.at, strings.Trim(strings.TrimPrefix(path.Clean("/"+name), v.target), "/")
	at.Path = path.Join("/", at.Path, below)
	switch {
	case below == "" || path.Base(name) == ".":
		at.Path = strings.TrimSuffix(at.Path, "/") + "/."
	case strings.HasSuffix(name, "/"):
		at.Path += "/"
	}
	return at
}

func (v *volumeFiles) String() string { return "volume " + v.at.Volume + " on node " + v.nodeName }

func (v *volumeFiles) stat(ctx context.Context, name string) (fs.FileMode, bool, error) {
	file, err := v.api.StatVolumeFile(ctx, v.resolve(name))
	if err != nil {
		return 0, false, err
	}
	v.nodeName = file.Node
	return file.Mode, !file.Missing, nil
}

func (v *volumeFiles) read(ctx context.Context, name string) (io.ReadCloser, error) {
	at := v.resolve(name)
	content, err := v.api.ReadVolumeFiles(ctx, at)
	if err != nil || path.Base(at.Path) == path.Base(name) {
		return content, err
	}
	renamed := archive.RebaseArchiveEntries(content, path.Base(at.Path), path.Base(name))
	return struct {
		io.Reader
		io.Closer
	}{io.MultiReader(renamed, onlyError{content}), content}, nil
}

// onlyError is an empty reader that fails if the rest of another one does.
type onlyError struct{ io.Reader }

// Read implements [io.Reader].
func (r onlyError) Read([]byte) (int, error) {
	if _, err := io.Copy(io.Discard, r.Reader); err != nil {
		return 0, err
	}
	return 0, io.EOF
}

func (v *volumeFiles) write(ctx context.Context, dir string, content io.Reader) error {
	_, err := v.api.WriteVolumeFiles(ctx, v.resolve(dir), readahead.Filling(content), v.keepOwners)
	return err
}

// taskFiles are the files of a running task.
type taskFiles struct {
	docker     *client.Client
	task       swarm.Task
	keepOwners bool
}

func (t *taskFiles) String() string {
	if t.task.Slot == 0 {
		return "task " + t.task.ID
	}
	return fmt.Sprintf("task %s (replica %d)", t.task.ID, t.task.Slot)
}

func (t *taskFiles) container() string { return t.task.Status.ContainerStatus.ContainerID }

func (t *taskFiles) stat(ctx context.Context, name string) (fs.FileMode, bool, error) {
	name = cmp.Or(name, "/")
	result, err := t.docker.ContainerStatPath(ctx, t.container(), client.ContainerStatPathOptions{Path: name})
	switch {
	case err == nil:
		return result.Stat.Mode, true, nil
	case errdefs.IsNotFound(err):
		return 0, false, nil
	}
	content, explained := t.read(ctx, name) // the response to HEAD has no message
	if explained != nil {
		return 0, false, explained
	}
	return 0, false, errors.Join(err, content.Close())
}

func (t *taskFiles) read(ctx context.Context, name string) (io.ReadCloser, error) {
	result, err := t.docker.CopyFromContainer(ctx, t.container(), client.CopyFromContainerOptions{SourcePath: name})
	return result.Content, err
}

func (t *taskFiles) write(ctx context.Context, dir string, content io.Reader) error {
	if !t.keepOwners {
		owned := ownedByRoot(content) // for a task without a user
		defer owned.Close()           //nolint:errcheck // only read
		content = owned
	}
	_, err := t.docker.CopyToContainer(ctx, t.container(), client.CopyToContainerOptions{
		DestinationPath: dir, Content: readahead.Filling(content), CopyUIDGID: !t.keepOwners,
	})
	return err
}

// ownedByRoot returns a tar archive with the entries of another, which all belong to root.
func ownedByRoot(content io.Reader) io.ReadCloser {
	changed, pipe := io.Pipe()
	go func() { // ends when either side is closed
		batches, buffer := bufio.NewWriterSize(pipe, copyBufferBytes), make([]byte, copyBufferBytes)
		from, to := tar.NewReader(content), tar.NewWriter(batches)
		for {
			h, err := from.Next()
			if errors.Is(err, io.EOF) {
				pipe.CloseWithError(cmp.Or(to.Close(), batches.Flush()))
				return
			}
			if err == nil {
				h.Uid, h.Gid, h.Uname, h.Gname, h.Format = 0, 0, "", "", tar.FormatPAX
				err = to.WriteHeader(h)
			}
			if err == nil {
				_, err = io.CopyBuffer(to, from, buffer) //nolint:gosec // the user's own files
			}
			if err != nil {
				_ = batches.Flush() // the files before the error still arrive
				pipe.CloseWithError(err)
				return
			}
		}
	}()
	return changed
}
