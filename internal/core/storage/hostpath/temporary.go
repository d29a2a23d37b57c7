package hostpath

import (
	"slices"
	"strings"
)

// IsTemporary reports whether a path in a container is, or lies in, a directory for temporary files, caches or logs.
func IsTemporary(p string) bool {
	if Within("/run", p) || Within("/var/run", p) || Within("/var/lib/apt", p) {
		return true
	}
	return slices.ContainsFunc(strings.Split(strings.ToLower(p), "/"), func(name string) bool {
		isNamedSo := slices.Contains([]string{"tmp", "temp", "log", "logs", "npm"}, strings.TrimPrefix(name, "."))
		return isNamedSo || strings.Contains(name, "cache") || strings.HasSuffix(name, ".log")
	})
}
