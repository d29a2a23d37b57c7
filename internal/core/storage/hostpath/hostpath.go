// Package hostpath classifies the sources of bind mounts by their names. It has no state, and never looks at a file
// system: worker/hostfs does that on the nodes, and resolves symbolic links.
package hostpath

import (
	"path"
	"regexp"
	"slices"
	"strings"
)

// LooksLikeFile reports whether a path is named like a file or a socket. A directory must not be created in its place.
func LooksLikeFile(p string) bool {
	name := path.Base(p)
	extension := strings.ToLower(path.Ext(name))
	switch {
	case regexp.MustCompile(`^([A-Z][a-z]+file|\.?htpasswd|\.htaccess|\.env|\..+rc|authorized_keys|known_hosts|id_(rsa|ecdsa|ed25519))$`).
		MatchString(name):
		return true
	case len(extension) == len(name): // a hidden directory, such as .cache
		return false
	case slices.Contains([]string{".d", ".git", ".ms", ".com", ".org", ".net", ".io"}, extension):
		return false
	}
	return regexp.MustCompile(`^\.[a-z][a-z0-9]{0,9}$`).MatchString(extension)
}

// SystemDirs returns the directories below which Skep creates nothing.
func SystemDirs() []string {
	return []string{"/etc", "/run", "/var/run", "/dev", "/proc", "/sys", "/var/lib/docker"}
}

// Creatable reports whether Skep may create a missing directory of a host.
func Creatable(p string) bool {
	return path.IsAbs(p) && !LooksLikeFile(p) && !slices.ContainsFunc(SystemDirs(), func(dir string) bool { return Within(dir, p) })
}

// Within reports whether p is the directory dir, or is below it.
func Within(dir, p string) bool {
	dir, p = path.Clean(dir), path.Clean(p)
	return p == dir || strings.HasPrefix(p, strings.TrimSuffix(dir, "/")+"/")
}
