package compose

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// apiSocket is where programs look for Docker's API.
const apiSocket = "/var/run/docker.sock"

// mounts converts volumes and tmpfs, ordered by target so that a redeploy compares equal.
func (s *Stack) mounts(p *types.Project, at string, c types.ServiceConfig) ([]mount.Mount, error) {
	var out []mount.Mount
	var errs []error
	for i, v := range c.Volumes {
		m, err := s.mount(p, fmt.Sprintf("%s.volumes[%d]", at, i), v)
		out = append(out, m)
		errs = append(errs, err)
	}
	for _, text := range c.Tmpfs {
		m, err := tmpfs(at+".tmpfs", text)
		out = append(out, m)
		errs = append(errs, err)
	}
	if c.UseAPISocket && !slices.ContainsFunc(out, func(m mount.Mount) bool { return m.Target == apiSocket }) {
		out = append(out, mount.Mount{Type: mount.TypeBind, Source: apiSocket, Target: apiSocket})
		s.Notes = append(s.Notes, at+".use_api_socket: the service gets the socket of its node, "+
			"but not your registry credentials: pass them as a secret")
	}
	SortMounts(out)
	return out, errors.Join(errs...)
}

func (s *Stack) mount(p *types.Project, at string, v types.ServiceVolumeConfig) (mount.Mount, error) {
	m := mount.Mount{
		Type: mount.Type(v.Type), Source: v.Source, Target: v.Target, ReadOnly: v.ReadOnly, Consistency: mount.Consistency(v.Consistency),
	}
	if _, cluster := p.Volumes[v.Source].Extensions[clusterSpecKey]; cluster && v.Type == types.VolumeTypeVolume {
		return m, fmt.Errorf("%s: volume %q is a cluster volume: mount it with `type: cluster`", at, v.Source)
	}
	var err error
	switch v.Type {
	case types.VolumeTypeCluster:
		m.Source, m.ClusterOptions, err = clusterSource(p, at, v)
	case types.VolumeTypeBind:
		relative := slices.ContainsFunc(s.Binds, func(b Bind) bool { return b.Source == v.Source && b.Relative })
		if isWindowsPath(v.Source) && !relative {
			return m, fmt.Errorf("%s: %s is a path on Windows, but a bind mount is a directory of the Linux node: "+
				"use a relative path with --copy-files, a named volume, or an absolute path of the node", at, v.Source)
		}
		m.BindOptions, err = bindOptions(at, v.Bind)
	case types.VolumeTypeVolume:
		m.Source, m.VolumeOptions, err = s.volume(p, at, v)
	case types.VolumeTypeTmpfs:
		m.Source = ""
		if v.Tmpfs != nil {
			m.TmpfsOptions = &mount.TmpfsOptions{SizeBytes: int64(v.Tmpfs.Size), Mode: os.FileMode(v.Tmpfs.Mode)}
			s.noteDecimalMode(at, v.Target, int64(v.Tmpfs.Mode))
		}
	case types.VolumeTypeImage:
		if v.Image != nil && v.Image.SubPath != "" {
			m.ImageOptions = &mount.ImageOptions{Subpath: v.Image.SubPath}
		}
	default:
		return m, fmt.Errorf("%s.type: %q must be bind, volume, tmpfs, image or cluster", at, v.Type)
	}
	return m, err
}

// isWindowsPath reports whether a path begins with a drive letter or a backslash.
func isWindowsPath(p string) bool {
	return strings.HasPrefix(p, `\`) || len(p) > 1 && p[1] == ':' && p[0] != '/'
}

// relabelled returns the entries of containeropt.RelabelLabel for a service's bind mounts.
func relabelled(c types.ServiceConfig) []string {
	var out []string
	for _, v := range c.Volumes {
		if v.Type == types.VolumeTypeBind && v.Bind != nil && v.Bind.SELinux != "" {
			out = append(out, v.Target+":"+v.Bind.SELinux)
		}
	}
	slices.Sort(out)
	return out
}

// bindOptions ignores create_host_path, with which every node would create its own directory. Bind.Create has it.
func bindOptions(at string, b *types.ServiceVolumeBind) (*mount.BindOptions, error) {
	if b == nil {
		return nil, nil //nolint:nilnil // nothing was asked for
	}
	out := mount.BindOptions{Propagation: mount.Propagation(b.Propagation)}
	if out.Propagation != "" && !slices.Contains(mount.Propagations, out.Propagation) {
		return nil, fmt.Errorf("%s.bind.propagation: %q is not known", at, b.Propagation)
	}
	switch b.Recursive {
	case "", "enabled":
	case "disabled":
		out.NonRecursive = true
	default:
		return nil, fmt.Errorf("%s.bind.recursive: %q must be enabled or disabled", at, b.Recursive)
	}
	if out == (mount.BindOptions{}) {
		return nil, nil //nolint:nilnil // nothing was asked for
	}
	return &out, nil
}

// volume returns the source and options of a volume mount; a source without a name is
// an anonymous volume.
func (s *Stack) volume(p *types.Project, at string, v types.ServiceVolumeConfig) (string, *mount.VolumeOptions, error) {
	options := &mount.VolumeOptions{}
	if v.Volume != nil {
		options.NoCopy, options.Subpath = v.Volume.NoCopy, v.Volume.Subpath
	}
	var own types.Mapping
	if v.Volume != nil {
		own = v.Volume.Labels
	}
	if v.Source == "" {
		if options.NoCopy || options.Subpath != "" || len(own) > 0 {
			options.Labels = own
			return "", options, nil
		}
		return "", nil, nil
	}
	config, ok := p.Volumes[v.Source]
	if !ok {
		return "", nil, fmt.Errorf("%s.source: volume %q is not declared below volumes", at, v.Source)
	}
	if config.External {
		options.Labels = own
		if !options.NoCopy && options.Subpath == "" && len(own) == 0 {
			options = nil
		}
		return config.Name, options, nil
	}
	options.Labels = s.labels(config.Labels)
	maps.Copy(options.Labels, own)
	if config.Driver != "" || len(config.DriverOpts) > 0 {
		options.DriverConfig = &mount.Driver{Name: config.Driver, Options: config.DriverOpts}
	}
	return config.Name, options, nil
}

// tmpfs reads PATH[:size=64m,mode=1777,exec].
func tmpfs(at, text string) (mount.Mount, error) {
	target, rest, _ := strings.Cut(text, ":")
	if !path.IsAbs(target) {
		return mount.Mount{}, fmt.Errorf("%s: %q is not an absolute path", at, target)
	}
	m := mount.Mount{Type: mount.TypeTmpfs, Target: path.Clean(target)}
	var o mount.TmpfsOptions
	for option := range strings.SplitSeq(rest, ",") {
		parts := strings.SplitN(trimmed(option), "=", 2)
		key, value, _ := strings.Cut(trimmed(option), "=")
		switch {
		case key == "" || key == "rw" || key == "defaults":
		case key == "ro":
			m.ReadOnly = true
		case key == "size" && !strings.HasSuffix(value, "%"):
			size, err := units.RAMInBytes(value)
			if err != nil {
				return m, fmt.Errorf("%s: size %q: %w", at, value, err)
			}
			o.SizeBytes = size
		case key == "mode":
			mode, err := strconv.ParseUint(value, 8, 32)
			if err != nil {
				return m, fmt.Errorf("%s: mode %q is not an octal number", at, value)
			}
			o.Mode = os.FileMode(mode)
		case key == "noexec" || key == "nosuid" || key == "nodev": // the defaults; they undo an earlier exec, suid or dev
			o.Options = slices.DeleteFunc(o.Options, func(given []string) bool { return "no"+given[0] == key })
		default:
			if err := containeropt.CheckTmpfsOption(parts); err != nil {
				return m, fmt.Errorf("%s: %w", at, err)
			}
			o.Options = append(o.Options, parts)
		}
	}
	if o.SizeBytes != 0 || o.Mode != 0 || len(o.Options) > 0 {
		m.TmpfsOptions = &o
	}
	return m, nil
}

// fileTarget is what secrets and configs have in common.
type fileTarget struct {
	name, uid, gid string
	mode           os.FileMode
}

func target(f types.FileReferenceConfig) fileTarget {
	out := fileTarget{name: f.Target, uid: f.UID, gid: f.GID, mode: 0o444}
	if out.name == "" {
		out.name = f.Source
	}
	if out.uid == "" {
		out.uid = "0"
	}
	if out.gid == "" {
		out.gid = "0"
	}
	if f.Mode != nil {
		out.mode = os.FileMode(*f.Mode)
	}
	return out
}

// noteMode adds a note about a mode that is probably unintended. Under Compose a script keeps the mode of its
// file.
func (s *Stack) noteMode(at string, r types.FileReferenceConfig, file string) {
	if r.Mode != nil {
		s.noteDecimalMode(at, r.Source, int64(*r.Mode))
		return
	}
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() || info.Mode()&0o100 == 0 {
		return
	}
	if text, _ := os.ReadFile(file); bytes.HasPrefix(text, []byte("#!")) { // an error was reported with its data
		s.Notes = append(s.Notes, fmt.Sprintf("%s: the script %s is not executable in the container: add mode: 0555", at, r.Source))
	}
}

// noteDecimalMode adds a note about a mode that was probably written without its leading zero.
func (s *Stack) noteDecimalMode(at, of string, mode int64) {
	hasOctalDigits := !strings.ContainsAny(strconv.FormatInt(mode, 10), "89")
	// As decimal numbers, these are the unusual modes 0620, 0670, 0674 and 0764, and those with special bits.
	isUnusual := slices.Contains([]int64{400, 440, 444, 500, 1700, 1750, 1755, 1770, 1775, 1777}, mode) || mode > 0o777 && mode <= 777
	if hasOctalDigits && isUnusual {
		s.Notes = append(s.Notes, fmt.Sprintf("%s: the mode %d of %s is a decimal number, and means %#[2]o: write 0%[2]d", at, mode, of))
	}
}

func (s *Stack) secretRefs(p *types.Project, at string, c types.ServiceConfig) ([]*swarm.SecretReference, error) {
	var out []*swarm.SecretReference
	for _, r := range c.Secrets {
		config, ok := p.Secrets[r.Source]
		if !ok {
			return nil, fmt.Errorf("%s.secrets: secret %q is not declared below secrets", at, r.Source)
		}
		t := target(types.FileReferenceConfig(r))
		s.noteMode(at+".secrets", types.FileReferenceConfig(r), config.File)
		out = append(out, &swarm.SecretReference{
			SecretName: config.Name, File: &swarm.SecretReferenceFileTarget{Name: t.name, UID: t.uid, GID: t.gid, Mode: t.mode},
		})
	}
	slices.SortFunc(out, compareSecrets)
	return out, nil
}

func (s *Stack) configRefs(p *types.Project, at string, c types.ServiceConfig) ([]*swarm.ConfigReference, error) {
	var out []*swarm.ConfigReference
	for _, r := range c.Configs {
		config, ok := p.Configs[r.Source]
		if !ok {
			return nil, fmt.Errorf("%s.configs: config %q is not declared below configs", at, r.Source)
		}
		t := target(types.FileReferenceConfig(r))
		s.noteMode(at+".configs", types.FileReferenceConfig(r), config.File)
		out = append(out, &swarm.ConfigReference{
			ConfigName: config.Name, File: &swarm.ConfigReferenceFileTarget{Name: t.name, UID: t.uid, GID: t.gid, Mode: t.mode},
		})
	}
	slices.SortFunc(out, compareConfigs)
	return out, nil
}

// SortMounts orders the mounts of a container by their targets, so that equal sets compare equal.
func SortMounts(list []mount.Mount) {
	slices.SortStableFunc(list, func(a, b mount.Mount) int { return strings.Compare(a.Target, b.Target) })
}

// SortReferences orders the secrets and configs of a container, so that equal sets compare equal.
func SortReferences(c *swarm.ContainerSpec) {
	slices.SortFunc(c.Secrets, compareSecrets)
	slices.SortFunc(c.Configs, compareConfigs)
}

func compareSecrets(a, b *swarm.SecretReference) int {
	return strings.Compare(a.SecretName+a.File.Name, b.SecretName+b.File.Name)
}

func compareConfigs(a, b *swarm.ConfigReference) int {
	return strings.Compare(a.ConfigName+a.File.Name, b.ConfigName+b.File.Name)
}
