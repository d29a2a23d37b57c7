package startable

import (
	"cmp"
	"io/fs"
	"path"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

func checkMount(m *api.Mount) error {
	source, target, subpath := m.GetSource(), m.GetTarget(), m.GetVolumeOptions().GetSubpath()
	switch {
	case isRelative(target):
		return model.Invalidf("invalid mount target, must be an absolute path: %s", target)
	case path.Clean(target) == "/":
		return model.Invalidf("invalid mount target /: mount %s at a directory below it", cmp.Or(source, "it"))
	case subpath != "" && !fs.ValidPath(path.Clean(subpath)):
		return model.Invalidf("mount %s: the subpath %s must be a relative path within the volume", target, subpath)
	case imagespec.MountedImage(m) != "":
		return nil
	}
	switch m.GetType() {
	case api.Mount_BIND:
		if isRelative(source) {
			return model.Invalidf("invalid bind mount source, must be an absolute path: %s", source)
		}
		return checkReadOnly(m)
	case api.Mount_VOLUME:
		if path.IsAbs(source) {
			return model.Invalidf("invalid volume mount source, must not be an absolute path: %s", source)
		}
	case api.Mount_TMPFS:
		if source != "" {
			return model.Invalidf("invalid tmpfs source, source must be empty")
		}
		_, err := containeropt.TmpfsOptions(m)
		return err
	case api.Mount_NPIPE:
		return model.Invalidf("mount %s: named pipes exist only on Windows: use a bind mount", target)
	case api.Mount_CLUSTER:
	}
	return nil
}

// isRelative reports whether a path is relative, whatever its templates expand to.
func isRelative(p string) bool { return !path.IsAbs(p) && !strings.HasPrefix(p, "{{") }

func checkReadOnly(m *api.Mount) error {
	o := m.GetBindOptions()
	return CheckReadOnly(m.GetReadonly(), o.GetReadonlynonrecursive(), o.GetReadonlyforcerecursive())
}

// CheckReadOnly refuses options of a bind mount that contradict each other.
func CheckReadOnly(readOnly, nonRecursive, forceRecursive bool) error {
	conflict := func(what string) error { return model.Invalidf("mount options conflict: %s", what) }
	switch {
	case !readOnly && nonRecursive:
		return conflict("!ReadOnly && BindOptions.ReadOnlyNonRecursive")
	case !readOnly && forceRecursive:
		return conflict("!ReadOnly && BindOptions.ReadOnlyForceRecursive")
	case nonRecursive && forceRecursive:
		return conflict("ReadOnlyNonRecursive && BindOptions.ReadOnlyForceRecursive")
	default:
		return nil
	}
}
