package docker

import "strings"

// IsContainerID reports whether a name is the full id of a container, or of an anonymous volume, which
// has one of the same form.
func IsContainerID(name string) bool {
	return len(name) == 64 && strings.Trim(name, "0123456789abcdef") == ""
}

// ShortID returns the twelve-digit short form of an image id.
func ShortID(image string) string { return strings.TrimPrefix(image, "sha256:")[:12] }
