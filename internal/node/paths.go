package node

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/access/grants"
)

// daemonPaths returns the directories, files and sockets that give control of this daemon.
func (c *Config) daemonPaths() []string {
	paths := append([]string{c.DataRoot, c.ExecRoot, c.TLSKey, c.TLSCACert}, c.PrivatePaths...)
	for _, host := range c.Hosts {
		if socket, ok := strings.CutPrefix(host, "unix://"); ok {
			paths = append(paths, socket)
		}
	}
	return slices.DeleteFunc(paths, func(path string) bool { return !filepath.IsAbs(path) })
}

// announcePaths reports the paths that no grant may overlap, and where their links lead. Managers know the default ones.
func announcePaths(labels map[string]string, paths []string) {
	all := slices.Clone(paths)
	for _, path := range paths {
		if resolved, err := filepath.EvalSymlinks(path); err == nil {
			all = append(all, resolved)
		}
	}
	slices.Sort(all)
	if custom := slices.DeleteFunc(slices.Compact(all), grants.Protected); len(custom) > 0 {
		labels[grants.DaemonPathsLabel] = strings.Join(custom, ":")
	}
}
