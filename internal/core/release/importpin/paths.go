package importpin

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
)

// Paths returns the paths of its host that a task needs, and those of them in which it can keep data. Both are sorted.
func Paths(spec *api.TaskSpec) (all, written []string) {
	for _, m := range spec.GetContainer().GetMounts() {
		path := pathOf(m)
		if path == "" || path == "/etc/localtime" || path == "/etc/timezone" {
			continue
		}
		all = append(all, path)
		if !m.GetReadonly() && hostpath.MayHoldData(path) {
			written = append(written, path)
		}
	}
	slices.Sort(all)
	slices.Sort(written)
	return slices.Compact(all), slices.Compact(written)
}

// pathOf returns the source of a bind mount, or the directory that a volume binds. It is "" for other mounts.
func pathOf(m *api.Mount) string {
	if m.GetType() == api.Mount_BIND {
		return m.GetSource()
	}
	if options := m.GetVolumeOptions().GetDriverConfig().GetOptions(); options["type"] == "none" {
		return options["device"]
	}
	return ""
}

// SharesFiles reports whether one of two services would see what the other writes to the paths of a host.
func SharesFiles(a, b *api.ServiceSpec) bool {
	sees := func(reader, writer *api.ServiceSpec) bool {
		all, _ := Paths(reader.GetTask())
		_, written := Paths(writer.GetTask())
		return slices.ContainsFunc(all, func(path string) bool {
			return hostpath.MayHoldData(path) && slices.ContainsFunc(written, func(other string) bool { return hostpath.Overlap(path, other) })
		})
	}
	return sees(a, b) || sees(b, a)
}
