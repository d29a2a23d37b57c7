package volumespec

import "strings"

// HostDirsLabel lists the sources of bind mounts that the swarm creates once, on one node, separated by commas.
const HostDirsLabel = "skep.host-dirs"

// HostDirs returns the directories in HostDirsLabel.
func HostDirs(labels map[string]string) []string {
	return strings.FieldsFunc(labels[HostDirsLabel], func(r rune) bool { return r == ',' })
}
