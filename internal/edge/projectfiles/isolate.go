package projectfiles

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file gives the copy of a stack volumes of its own.

// Isolate replaces the mounts through which a copy would share data with its source by plain volumes of the copy. New
// converts the relative sources that remain.
func Isolate(stack *compose.Stack, record *skepv1.StackCopy) error {
	if err := isolateVolumes(stack); err != nil {
		return err
	}
	if err := isolatePayloads(stack); err != nil {
		return err
	}
	dirs := dataDirectories(stack, record)
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		if name := Name(stack.Name, dir); declares(stack, name) {
			return fmt.Errorf("the volume for %s would be %s, which the file already uses: rename that volume", dir, name)
		}
	}
	binds := stack.Binds
	stack.Binds = slices.DeleteFunc(slices.Clone(binds), func(b compose.Bind) bool { return dirs.around(pathOf(b)) != "" })
	for _, service := range stack.Services {
		for _, b := range binds {
			if b.Service == service.Key {
				dirs.replace(stack.Name, service, b)
			}
		}
		compose.SortMounts(containerOf(service.Spec).Mounts)
		dropRelabeling(stack, service)
	}
	return nil
}

// isolateVolumes names all volumes after the stack, and makes them local.
func isolateVolumes(stack *compose.Stack) error {
	stack.Volumes = nil
	written := map[string]string{} // by the new name
	for _, service := range stack.Services {
		mounts := containerOf(service.Spec).Mounts
		for i, m := range mounts {
			if m.Type != mount.TypeVolume && m.Type != mount.TypeCluster || m.Source == "" {
				continue
			}
			name := m.Source
			if m.Type == mount.TypeCluster { // it may be a group
				name = strings.ReplaceAll(name, ":", "-")
			}
			if !stackcopies.OwnsVolume(stack.Name, name) {
				name = stack.Name + "_" + name
			}
			if other := written[name]; other != "" && other != m.Source {
				return fmt.Errorf("the volumes %s and %s would both be %s in the copy: rename one in the compose file", other, m.Source, name)
			}
			written[name] = m.Source
			var options mount.VolumeOptions
			if m.VolumeOptions != nil {
				options = *m.VolumeOptions
			}
			labels := map[string]string{}
			maps.Copy(labels, options.Labels)
			labels[stackname.Label] = stack.Name
			options.Labels, options.DriverConfig = labels, nil
			mounts[i] = mount.Mount{Type: mount.TypeVolume, Source: name, Target: m.Target, ReadOnly: m.ReadOnly, VolumeOptions: &options}
		}
	}
	return nil
}

// isolatePayloads names the secrets and configs that the files define after the stack. Under a fixed name, a deployment
// of the copy would replace those of its source.
func isolatePayloads(stack *compose.Stack) error {
	var secrets, configs []*string
	for i, s := range stack.Secrets {
		if !s.External || s.Absent != "" {
			secrets = append(secrets, &stack.Secrets[i].Spec.Name)
		}
	}
	for i, c := range stack.Configs {
		if !c.External {
			configs = append(configs, &stack.Configs[i].Spec.Name)
		}
	}
	newSecrets, secretsErr := moveInto(stack.Name, "secrets", secrets)
	newConfigs, configsErr := moveInto(stack.Name, "configs", configs)
	for _, service := range stack.Services {
		c := containerOf(service.Spec)
		for _, r := range c.Secrets {
			r.SecretName = cmp.Or(newSecrets[r.SecretName], r.SecretName)
		}
		for _, r := range c.Configs {
			r.ConfigName = cmp.Or(newConfigs[r.ConfigName], r.ConfigName)
		}
		if len(newSecrets)+len(newConfigs) > 0 {
			compose.SortReferences(c)
		}
	}
	return errors.Join(secretsErr, configsErr)
}

// moveInto gives those of some names that are outside a stack its prefix, and returns the new names by the old ones.
func moveInto(stack, kind string, names []*string) (renamed map[string]string, _ error) {
	renamed = map[string]string{}
	for _, name := range names {
		if stackname.Contains(stack, *name) {
			continue
		}
		renamed[*name] = stack + "_" + *name
		if slices.ContainsFunc(names, func(other *string) bool { return strings.EqualFold(*other, renamed[*name]) }) {
			return nil, fmt.Errorf("two %s would be %s in the copy: rename one in the compose file", kind, renamed[*name])
		}
	}
	for _, name := range names {
		*name = cmp.Or(renamed[*name], *name)
	}
	return renamed, nil
}

// pathOf returns the source of a bind mount in the form that is the same for every checkout.
func pathOf(b compose.Bind) string {
	if b.Relative {
		return b.Path
	}
	return path.Clean(b.Source)
}

// directories has the paths that become volumes. The value is the only entry of the volume if the path is a file.
type directories map[string]string

// dataDirectories returns the paths that the source keeps data in, and the other paths of nodes that the copy writes to.
func dataDirectories(stack *compose.Stack, record *skepv1.StackCopy) directories {
	dirs := directories{}
	for _, b := range stack.Binds {
		switch d := counterpart(stack, record, b); {
		case d == nil || b.Relative && comesFromProject(stack, b, d):
		case d.GetFile():
			dirs[pathOf(b)] = path.Base(d.GetPath())
		default:
			dirs[pathOf(b)] = ""
		}
	}
	outerFirst := slices.SortedFunc(slices.Values(stack.Binds), func(a, b compose.Bind) int { return strings.Compare(pathOf(a), pathOf(b)) })
	for _, b := range outerFirst {
		if !b.Relative && !b.ReadOnly && stackcopies.BecomesVolume(b.Source) && dirs.around(pathOf(b)) == "" {
			dirs[pathOf(b)] = ""
		}
	}
	return dirs
}

// counterpart returns the directory that the source has for a bind mount, or nil.
func counterpart(stack *compose.Stack, record *skepv1.StackCopy, b compose.Bind) *skepv1.SourceDirectory {
	service := stackcopies.ShortName(stack.Name, compose.ServiceName(stack.Name, b.Service))
	for _, d := range record.GetDirectories() {
		isSameMount := strings.EqualFold(d.GetService(), service) && d.GetTarget() == path.Clean(b.Target)
		if isSameMount || !b.Relative && d.GetPath() == pathOf(b) {
			return d
		}
	}
	return nil
}

// comesFromProject reports whether a relative source is a part of the release, although the source can write to it.
func comesFromProject(stack *compose.Stack, b compose.Bind, d *skepv1.SourceDirectory) bool {
	for name, entry := range stack.Files {
		if entry.As != compose.AsVolume && hostpath.Overlap(name, b.Path) && stack.Files[b.Path].As != compose.AsVolume {
			return true
		}
	}
	isData := stack.Files[b.Path].As == compose.AsVolume || !d.GetFile() && (b.Writable || !readByConvention(b.Target))
	return containsProject(b.Path) || !isData
}

// around returns the innermost of the directories that has a path, or "".
func (dirs directories) around(name string) (innermost string) {
	for dir := range dirs {
		if hostpath.Within(dir, name) && len(dir) > len(innermost) {
			innermost = dir
		}
	}
	return innermost
}

// replace converts one bind mount of a service, and mounts the volumes of the directories below its source.
func (dirs directories) replace(stack string, service compose.Service, b compose.Bind) {
	c, name := containerOf(service.Spec), pathOf(b)
	volume := func(dir, subpath, target string) mount.Mount {
		options := &mount.VolumeOptions{Subpath: cmp.Or(dirs[dir], subpath), Labels: map[string]string{stackname.Label: stack}}
		if sharesDirectories(service.Spec) {
			options.Labels[volumespec.CopiesLabel] = volumespec.CopiesShared
		}
		return mount.Mount{Type: mount.TypeVolume, Source: Name(stack, dir), Target: target, ReadOnly: b.ReadOnly, VolumeOptions: options}
	}
	i := slices.IndexFunc(c.Mounts, func(m mount.Mount) bool { return m.Type == mount.TypeBind && m.Target == b.Target })
	switch dir := dirs.around(name); {
	case dir != "":
		c.Mounts[i] = volume(dir, below(dir, name), b.Target)
	case !b.Relative && !stackcopies.IsShared(name):
		c.Mounts[i].ReadOnly = true
	}
	if !b.Relative && !hostpath.MayHoldData(name) { // such as the root directory, for monitoring
		return
	}
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		if dir == name || !hostpath.Within(name, dir) {
			continue
		}
		target := path.Join(b.Target, below(name, dir))
		if !slices.ContainsFunc(c.Mounts, func(m mount.Mount) bool { return path.Clean(m.Target) == target }) {
			c.Mounts = append(c.Mounts, volume(dir, "", target))
		}
	}
}
