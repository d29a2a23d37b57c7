package model

import (
	"fmt"
	"hash/crc32"
	"strings"
)

// StableHostname returns the template of a host name that all tasks in a slot of a service share. It has no underscore,
// which many programs reject. Programs keep their data under this name, so it must never change.
func StableHostname(service string) string {
	// A DNS label has 63 bytes. The slot of a global service is the ID of its node, which has 25.
	const maxPrefix = 63 - len("-") - 25
	prefix := strings.ReplaceAll(strings.ToLower(service), "_", "-")
	if len(prefix) > maxPrefix {
		sum := fmt.Sprintf("-%08x", crc32.ChecksumIEEE([]byte(prefix)))
		prefix = prefix[:maxPrefix-len(sum)] + sum
	}
	return prefix + "-{{.Task.Slot}}"
}
