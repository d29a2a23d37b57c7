package compose

import (
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/interpolation"
	"github.com/compose-spec/compose-go/v2/paths"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/tree"
	"github.com/compose-spec/compose-go/v2/types"
)

// Bind is a bind mount, with the facts that its service's spec does not hold.
type Bind struct {
	// Service is the key of the service. Source and Target are those of the mount in its spec.
	Service, Source, Target string
	// Relative is set if the files give the source relative to the project or to the user's home directory.
	Relative bool
	// Path is a relative source in the form that is the same for every checkout, such as data/db, ../data or ~/data.
	Path string
	// Create is set if Compose would create a missing source, as it does for the short syntax.
	Create bool
	// ReadOnly is set by the option ro, and Writable only by an explicit rw.
	ReadOnly, Writable bool
}

// spellings records how the files write their mounts, before the loader makes every source absolute.
type spellings struct {
	absolute map[string]bool   // by source
	relative map[string]bool   // by source as written
	writable map[string]bool   // by target
	home     map[string]string // the sources that begin with ~ or $HOME, in the form of Bind.Path
}

func newSpellings() spellings {
	return spellings{absolute: map[string]bool{}, relative: map[string]bool{}, writable: map[string]bool{}, home: map[string]string{}}
}

// observe hooks into the interpolation, which also sees the included and extended files. It changes no value.
func (s spellings) observe(o *interpolation.Options) {
	clientDirectory := regexp.MustCompile(`^\$\{?(PWD|HOME)\b`)
	var raw, home string // the value that is being interpolated, and $HOME
	substitute := o.Substitute
	o.Substitute = func(text string, values template.Mapping) (string, error) {
		raw = text
		home, _ = values("HOME")
		return substitute(text, values)
	}
	note := func(source string) {
		if rest, ok := strings.CutPrefix(source, "~"); ok {
			s.home[paths.ExpandUser(source)] = "~" + path.Join("/", filepath.ToSlash(rest))
		} else if strings.HasSuffix(clientDirectory.FindString(raw), "HOME") {
			s.home[source] = "~" + path.Join("/", filepath.ToSlash(strings.TrimPrefix(source, home)))
		}
		switch absolute := path.IsAbs(source) || isWindowsPath(source); {
		case absolute && !clientDirectory.MatchString(raw):
			s.absolute[source] = true
		case absolute || strings.IndexAny(source, ".~") == 0:
			s.relative[source] = true
		}
	}
	mount := tree.NewPath("services", tree.PathMatchAll, "volumes", tree.PathMatchList)
	o.TypeCastMapping = maps.Clone(o.TypeCastMapping)
	o.TypeCastMapping[mount.Next("source")] = func(source string) (any, error) {
		note(source)
		return source, nil
	}
	o.TypeCastMapping[mount] = func(text string) (any, error) {
		if v, err := format.ParseVolume(text); err == nil { // the loader reports an error
			note(v.Source)
			if options := text[strings.LastIndex(text, ":")+1:]; slices.Contains(strings.Split(options, ","), "rw") {
				s.writable[path.Clean(v.Target)] = true
			}
		}
		return text, nil
	}
}

// isRelative reports whether a source of a project in dir was written as a relative path.
func (s spellings) isRelative(dir, source string) bool {
	for written := range s.relative {
		if filepath.Join(dir, written) == source {
			return true
		}
	}
	return !s.absolute[source]
}

// pathOf returns the Bind.Path of a relative source of a project in dir.
func (s spellings) pathOf(dir, source string) string {
	if inHome := s.home[source]; inHome != "" {
		return path.Clean(inHome)
	}
	rel, err := filepath.Rel(dir, source)
	if err != nil { // on another drive
		rel = filepath.Join("..", source)
	}
	return filepath.ToSlash(rel)
}

// binds returns the bind mounts of some services of a project in dir.
func (s spellings) binds(dir string, services types.Services) (list []Bind) {
	for _, key := range slices.Sorted(maps.Keys(services)) {
		for _, v := range services[key].Volumes {
			if v.Type != types.VolumeTypeBind {
				continue
			}
			b := Bind{
				Service: key, Source: v.Source, Target: v.Target, Relative: s.isRelative(dir, v.Source),
				Create: v.Bind != nil && bool(v.Bind.CreateHostPath), ReadOnly: v.ReadOnly, Writable: !v.ReadOnly && s.writable[v.Target],
			}
			if b.Relative {
				b.Path = s.pathOf(dir, v.Source)
			}
			list = append(list, b)
		}
	}
	return list
}

// refuseRelativeBinds fails for the sources that only the project's directory can resolve.
func (s *Stack) refuseRelativeBinds() error {
	var lines []string
	for _, b := range s.Binds {
		if b.Relative {
			lines = append(lines, fmt.Sprintf("services.%s.volumes: the source of %s is a relative path", b.Service, b.Target))
		}
	}
	if len(lines) == 0 {
		return nil
	}
	return fmt.Errorf("%s\nthe web UI cannot mount the files of a project: run `skep deploy --copy-files` in its directory, "+
		"or use a named volume, a config or an absolute path of the node", strings.Join(lines, "\n"))
}
