package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	ctdmount "github.com/containerd/containerd/v2/core/mount"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/task/startable"
)

// Mount is one mount that a user asked for, resolved. Records of containers hold it as it is.
type Mount struct {
	container.MountPoint
	// HostPath is what is mounted, empty for tmpfs and for images with several layers.
	HostPath string
	Options  []string
	// Image is set for the files of an image.
	Image *Image `json:",omitempty"`
	// Cluster is the name of the cluster volume that a bind mount provides.
	Cluster string `json:",omitempty"`
	// Within is the directory of the host that symbolic links in the source must not leave.
	Within string `json:",omitempty"`
}

// Request is what a new container wants mounted.
type Request struct {
	// Container is the id of the new container. It claims its volumes until [Store.Release].
	Container string
	Config    *container.Config
	Host      *container.HostConfig
	// Rootfs says how to mount the container's root file system: new volumes get what it has in their
	// place.
	Rootfs []ctdmount.Mount
	// User looks up the container's user in it.
	User func() (specs.User, error)
	// Seeds holds the initial files of project volumes, by their names.
	Seeds map[string][]byte
	// Journal is a file that lists the anonymous volumes of the request from before they exist.
	Journal string
	// OnlyTop leaves what is mounted below a read-only mount writable, unless the mount asks for more.
	OnlyTop bool
	// Relabel holds the mode, z or Z, of bind mounts in Host.Mounts, by target.
	Relabel map[string]string
	// Within holds Mount.Within, by target.
	Within map[string]string
	// MountTimeout is the timeout for mounting a volume with options.
	MountTimeout time.Duration
	// Warn receives non-fatal deviations from the request.
	Warn func(string)
	// Image finds an image, and keeps its layers for as long as the container is there.
	Image func(ctx context.Context, ref string) (*Image, error)
	// MountsOf returns the mounts of another container.
	MountsOf func(ref string) ([]Mount, error)
}

// volumeMode is the mode that Docker shows for a volume without an explicit one.
const volumeMode = "z"

// plan collects the mounts of a request.
type plan struct {
	Request
	s      *Store
	mounts []Mount
	anon   []string
}

// Mounts turns everything that Docker calls a mount into mounts, outer ones first. It makes volumes
// and directories that are missing, and fills new volumes. Also when it fails it returns the names of
// the anonymous volumes that it made.
func (s *Store) Mounts(ctx context.Context, r Request) (_ []Mount, anonymous []string, err error) {
	p := &plan{Request: r, s: s}
	err = p.resolve(ctx)
	slices.SortStableFunc(p.mounts, func(a, b Mount) int {
		return strings.Count(filepath.Clean(a.Destination), "/") - strings.Count(filepath.Clean(b.Destination), "/")
	})
	return p.mounts, p.anon, err
}

func (p *plan) resolve(ctx context.Context) error {
	for _, b := range p.Host.Binds {
		if err := p.bind(ctx, b); err != nil {
			return err
		}
	}
	for i := range p.Host.Mounts {
		if err := p.mount(ctx, &p.Host.Mounts[i]); err != nil {
			return err
		}
	}
	for target, options := range p.Host.Tmpfs {
		opts := []string{"noexec", "nosuid", "nodev"}
		if options != "" {
			opts = append(opts, strings.Split(options, ",")...)
		}
		if err := p.add(Mount{
			MountPoint: container.MountPoint{Type: mount.TypeTmpfs, Destination: target, RW: true}, Options: opts,
		}); err != nil {
			return err
		}
	}
	if err := p.volumesFrom(ctx); err != nil {
		return err
	}
	for target := range p.Config.Volumes {
		target = filepath.Clean(target)
		if p.has(target) {
			continue
		}
		req := volume.CreateRequest{Driver: p.Host.VolumeDriver}
		if err := p.volume(ctx, req, container.MountPoint{Destination: target, RW: true}, "", false); err != nil {
			return err
		}
	}
	return nil
}

func (p *plan) has(target string) bool {
	return slices.ContainsFunc(p.mounts, func(m Mount) bool { return m.Destination == target })
}

// absolute refuses a relative target, such as d:/data, which some clients make of the volume d at /data.
func absolute(kind mount.Type, target string) error {
	if filepath.IsAbs(target) {
		return nil
	}
	return model.Errorf(model.Invalid, "invalid mount config for type %q: invalid mount path: '%s' mount path must be absolute", kind, target)
}

func (p *plan) add(m Mount) error {
	if err := absolute(m.Type, m.Destination); err != nil {
		return err
	}
	m.Destination = filepath.Clean(m.Destination)
	if m.Destination == "/" {
		return model.Errorf(model.Invalid, "invalid mount config for type %q: invalid specification: destination can't be '/'", m.Type)
	}
	if p.has(m.Destination) {
		return model.Errorf(model.Invalid, "Duplicate mount point: %s", m.Destination)
	}
	m.Within = p.Within[m.Destination]
	p.mounts = append(p.mounts, m)
	return nil
}

// makeSource creates the directory of a bind mount.
func (p *plan) makeSource(source, target string) error {
	dir := p.Within[filepath.Clean(target)]
	if dir == "" {
		return os.MkdirAll(source, 0o755)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	rel, err := filepath.Rel(dir, source)
	if err == nil {
		err = root.MkdirAll(rel, 0o755)
	}
	return errors.Join(err, root.Close())
}

// bind adds a "source:target[:options]" of the old form.
func (p *plan) bind(ctx context.Context, spec string) error {
	parts := strings.Split(spec, ":")
	if len(parts) < 2 || len(parts) > 3 || parts[0] == "" {
		return model.Errorf(model.Invalid, "invalid volume specification: '%s'", spec)
	}
	point := container.MountPoint{Destination: parts[1], RW: true}
	nocopy := false
	if len(parts) == 3 {
		point.Mode = parts[2]
		for o := range strings.SplitSeq(parts[2], ",") {
			switch o {
			case "ro":
				point.RW = false
			case "nocopy":
				nocopy = true
			case "rw", "z", "Z", "":
			default:
				if !slices.Contains(mount.Propagations, mount.Propagation(o)) {
					return model.Errorf(model.Invalid, "invalid mode: %s", parts[2])
				}
				point.Propagation = mount.Propagation(o)
			}
		}
	}
	if !filepath.IsAbs(parts[0]) {
		point.Mode = cmp.Or(point.Mode, volumeMode)
		return p.volume(ctx, volume.CreateRequest{Name: parts[0], Driver: p.Host.VolumeDriver}, point, "", nocopy)
	}
	parts[0] = p.s.cfg.Docker.Redirect(parts[0])
	if _, err := os.Stat(parts[0]); errors.Is(err, fs.ErrNotExist) {
		if hint := dockerHint(parts[0]); hint != "" { // creating a directory there would not help
			return model.Errorf(model.Invalid, "invalid mount config for type \"bind\": bind source path does not exist: %s%s", parts[0], hint)
		}
		if err := p.makeSource(parts[0], parts[1]); err != nil {
			return fmt.Errorf("make bind mount source: %w", err)
		}
	}
	return p.hostPath(parts[0], point, nil)
}

// dockerHint returns a remedy if the missing path is Docker's socket, and "" otherwise.
func dockerHint(path string) string {
	switch filepath.Clean(path) {
	case "/var/run/docker.sock", "/run/docker.sock":
		return ". Where Docker Engine is not installed, Skep answers there if its daemon has the flag --docker-socket /var/run/docker.sock"
	}
	return ""
}

// mount adds a mount of the new form.
func (p *plan) mount(ctx context.Context, m *mount.Mount) error {
	point := container.MountPoint{Destination: m.Target, RW: !m.ReadOnly}
	invalid := func(format string, args ...any) error {
		return model.Errorf(model.Invalid, "invalid mount config for type %q: %s", m.Type, fmt.Sprintf(format, args...))
	}
	if m.Target == "" {
		return invalid("field Target must not be empty")
	}
	switch m.Type {
	case mount.TypeBind:
		if m.Source == "" {
			return invalid("field Source must not be empty")
		}
		if !filepath.IsAbs(m.Source) {
			return invalid("invalid mount path: '%s' mount path must be absolute", m.Source)
		}
		o := m.BindOptions
		if o == nil {
			o = &mount.BindOptions{}
		}
		if o.Propagation != "" && !slices.Contains(mount.Propagations, o.Propagation) {
			return invalid("invalid propagation mode: %s", o.Propagation)
		}
		point.Propagation, point.Mode = o.Propagation, p.Relabel[filepath.Clean(m.Target)]
		source := p.s.cfg.Docker.Redirect(m.Source)
		if _, err := os.Stat(source); errors.Is(err, fs.ErrNotExist) {
			if !o.CreateMountpoint {
				return invalid("bind source path does not exist: %s%s", m.Source, dockerHint(m.Source))
			}
			if err := p.makeSource(m.Source, m.Target); err != nil {
				return fmt.Errorf("make bind mount source: %w", err)
			}
		}
		return p.hostPath(source, point, o)
	case mount.TypeVolume:
		if filepath.IsAbs(m.Source) {
			return invalid("mount source must not be an absolute path: %s", m.Source)
		}
		point.Mode = volumeMode
		req := volume.CreateRequest{Name: m.Source}
		subpath, nocopy := "", false
		if o := m.VolumeOptions; o != nil {
			req.Labels, subpath, nocopy = o.Labels, o.Subpath, o.NoCopy
			if o.DriverConfig != nil {
				req.Driver, req.DriverOpts = o.DriverConfig.Name, o.DriverConfig.Options
			}
		}
		return p.volume(ctx, req, point, subpath, nocopy)
	case mount.TypeTmpfs:
		if m.Source != "" {
			return invalid("field Source must not be specified")
		}
		return p.tmpfs(m, point)
	case mount.TypeImage:
		if m.Source == "" {
			return invalid("field Source must not be empty")
		}
		if o := m.ImageOptions; o != nil && o.Subpath != "" && !filepath.IsLocal(o.Subpath) {
			return invalid("subpath must be a relative path within the volume")
		}
		return p.image(ctx, m, point)
	default:
		return invalid("mount type unknown")
	}
}

func (p *plan) tmpfs(m *mount.Mount, point container.MountPoint) error {
	point.Type = mount.TypeTmpfs
	opts := []string{"nosuid", "nodev", "noexec"}
	if m.ReadOnly {
		opts = append(opts, "ro")
	}
	if o := m.TmpfsOptions; o != nil {
		if o.SizeBytes > 0 {
			opts = append(opts, "size="+strconv.FormatInt(o.SizeBytes, 10))
		}
		if o.Mode != 0 {
			opts = append(opts, "mode="+strconv.FormatUint(uint64(o.Mode), 8))
		}
		for _, kv := range o.Options {
			switch len(kv) {
			case 1:
				if kv[0] == "exec" {
					opts = slices.DeleteFunc(opts, func(s string) bool { return s == "noexec" })
				}
				opts = append(opts, kv[0])
			case 2:
				opts = append(opts, kv[0]+"="+kv[1])
			default:
				return model.Errorf(model.Invalid, "invalid option array length for tmpfs mount %s", m.Target)
			}
		}
	}
	return p.add(Mount{MountPoint: point, Options: opts})
}

func (p *plan) hostPath(source string, point container.MountPoint, o *mount.BindOptions) error {
	point.Type, point.Source = mount.TypeBind, filepath.Clean(source)
	if point.Propagation == "" {
		point.Propagation = mount.PropagationRPrivate
	}
	if o == nil {
		o = &mount.BindOptions{}
	}
	opts, propagation := []string{"rbind"}, string(point.Propagation)
	if o.NonRecursive { // crun includes submounts if any option is recursive
		opts, propagation = []string{"bind"}, strings.TrimPrefix(propagation, "r")
	}
	readonly, err := p.readOnly(source, true, point.RW, o)
	if err != nil {
		return err
	}
	opts = append(append(opts, readonly...), propagation)
	return p.add(Mount{MountPoint: point, HostPath: point.Source, Options: opts})
}

// readOnly returns the options that make a mount read-only. They cover submounts too, unless o disables that or
// the kernel or OCI runtime lacks support. A source that does not exist yet will be a directory.
func (p *plan) readOnly(source string, there, writable bool, o *mount.BindOptions) ([]string, error) {
	if err := startable.CheckReadOnly(!writable, o.ReadOnlyNonRecursive, o.ReadOnlyForceRecursive); err != nil {
		return nil, err
	}
	switch {
	case writable:
		return nil, nil
	case o.ReadOnlyNonRecursive, o.NonRecursive, p.OnlyTop && !o.ReadOnlyForceRecursive:
		return []string{"ro"}, nil
	}
	if err := p.s.cfg.RecursiveReadOnly(); err != nil {
		if o.ReadOnlyForceRecursive {
			return nil, model.Errorf(model.Precondition, "mount %s cannot be made read-only with all that is mounted below it: %w", source, err)
		}
		return []string{"ro"}, nil
	}
	// A file has no mounts below it, and crun refuses to look for them there.
	if there {
		if info, err := os.Stat(source); err != nil || !info.IsDir() {
			return []string{"ro"}, nil //nolint:nilerr // a missing one is rejected elsewhere
		}
	}
	return []string{"ro", "rro"}, nil
}

// volume adds a volume, which it creates if need be.
func (p *plan) volume(ctx context.Context, req volume.CreateRequest, point container.MountPoint, subpath string, nocopy bool) error {
	if err := absolute(mount.TypeVolume, point.Destination); err != nil {
		return err
	}
	wait := p.MountTimeout
	if req.Name == "" {
		if req.Driver != "" && req.Driver != localDriver {
			wait = pluginCreateTime // a retry would create another volume
		}
		var err error
		req, err = anonymous(req)
		if err != nil {
			return err
		}
		if err := note(p.Journal, req.Name); err != nil {
			return err
		}
		p.anon = append(p.anon, req.Name)
	}
	p.s.claim(req.Name, p.Container)
	v, warning, err := p.ensure(ctx, req, wait)
	if err != nil {
		return err
	}
	if warning != "" {
		p.Warn(warning)
	}
	path := p.s.data(v.Name)
	point.Type, point.Name, point.Driver, point.Source = mount.TypeVolume, v.Name, v.driver(), path
	project := ofProject(req.Labels) && !v.external()
	_, ofTask := p.Config.Labels[model.TaskLabel]
	nocopy = nocopy || ofTask && req.Labels[volumespec.ImplicitLabel] != "" // Renew fills it
	there := true                                                           // its files can be looked at
	if v.external() {
		there = subpath != "" || !nocopy && inLayers(p.Rootfs, point.Destination)
		if there {
			if err := p.attach(ctx, v.Name, wait); err != nil {
				return err
			}
		}
	} else if err := p.s.checkData(v.Name); err != nil {
		return err
	}
	if there {
		if err := p.s.fill(ctx, v, p.Rootfs, point.Destination, !nocopy && !project && subpath == ""); err != nil {
			return err
		}
	} else { // not mounted for this container, but another one may be filling it
		unlock, err := p.s.filling.Lock(ctx, v.Name)
		if err != nil {
			return fmt.Errorf("wait until volume %s is filled: %w", v.Name, err)
		}
		unlock()
	}
	if project {
		if err := p.prepareProject(ctx, v, point, subpath); err != nil {
			return fmt.Errorf("prepare volume %s: %w", v.Name, err)
		}
	}
	if subpath != "" {
		path, err = within(path, subpath, point.Destination)
		if err != nil {
			return err
		}
	}
	readonly, err := p.readOnly(path, there, point.RW, &mount.BindOptions{})
	if err != nil {
		return err
	}
	opts := append(append([]string{"rbind"}, readonly...), string(mount.PropagationRPrivate))
	return p.add(Mount{MountPoint: point, HostPath: path, Options: opts})
}

// ensure creates a volume if need be. No other container finds a project volume before it is marked as unwritten.
func (p *plan) ensure(ctx context.Context, req volume.CreateRequest, wait time.Duration) (_ *record, warning string, _ error) {
	if ofProject(req.Labels) {
		unlock, err := p.s.filling.Lock(ctx, req.Name)
		if err != nil {
			return nil, "", fmt.Errorf("wait until volume %s is filled: %w", req.Name, err)
		}
		defer unlock()
	}
	_, ofTask := p.Config.Labels[model.TaskLabel]
	return p.s.ensure(ctx, req, ofTask, wait)
}

// attach mounts a volume for as long as the container claims it.
func (p *plan) attach(ctx context.Context, name string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return p.s.attach(ctx, name)
}

// within returns the path of a file or directory in a volume, for the mount at target. Each use of it needs [Store.Pin].
func within(dir, subpath, target string) (string, error) {
	if !filepath.IsLocal(subpath) {
		return "", model.Errorf(model.Invalid, "invalid mount config for type \"volume\": subpath must be a relative path within the volume")
	}
	f, err := openWithin(dir, filepath.Join(dir, subpath), target)
	if err != nil {
		return "", err
	}
	return f.Name(), f.Close()
}

// volumesFrom adds the binds and volumes of other containers.
func (p *plan) volumesFrom(ctx context.Context) error {
	for _, spec := range p.Host.VolumesFrom {
		ref, mode, _ := strings.Cut(spec, ":")
		theirs, err := p.MountsOf(ref)
		if err != nil {
			return err
		}
		for _, m := range theirs {
			if m.Type == mount.TypeTmpfs || p.has(m.Destination) {
				continue
			}
			if m.Type == mount.TypeVolume {
				p.s.claim(m.Name, p.Container)
			}
			if m.Image != nil {
				if _, err := p.Image(ctx, m.Image.ID); err != nil {
					return err
				}
			}
			if mode == "ro" && m.RW {
				m.RW = false
				readonly, err := p.readOnly(m.HostPath, true, false, &mount.BindOptions{})
				if err != nil {
					return err
				}
				m.Options = append(slices.Clone(m.Options), readonly...)
			}
			p.mounts = append(p.mounts, m)
		}
	}
	return nil
}

// Spec returns the OCI form of a mount.
func (m Mount) Spec() specs.Mount {
	if m.Type == mount.TypeTmpfs {
		return specs.Mount{Destination: m.Destination, Type: "tmpfs", Source: "tmpfs", Options: m.Options}
	}
	if m.HostPath == "" {
		return specs.Mount{Destination: m.Destination, Type: "overlay", Source: "overlay", Options: m.Options}
	}
	return specs.Mount{Destination: m.Destination, Type: "bind", Source: m.HostPath, Options: m.Options}
}
