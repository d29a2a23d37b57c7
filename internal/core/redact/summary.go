package redact

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/internal/core/specdiff"
)

// Changes describes how two messages of one type differ, as in "image: web:1 → web:2; environment TZ: changed". It shows
// only the values that Copy keeps. before may be a nil pointer. network resolves the ID of a network to its name.
func Changes[M proto.Message](before, after M, network func(id string) string) string {
	return summary(before, after, network, false)
}

// ObjectChanges is Changes for the spec of a service, node or other object of the swarm. The audit log is not encrypted,
// so it names no label, and shows only the values that publicSetting selects.
func ObjectChanges[M proto.Message](before, after M, network func(id string) string) string {
	return summary(before, after, network, true)
}

func publicSetting(name string) bool {
	return slices.Contains([]string{
		"image", "replicas", "ports", "memory limit", "cpus limit", "pids limit", "reserved memory", "reserved cpus", "desired role",
		"availability", "encryption config auto lock managers",
	}, name)
}

func summary[M proto.Message](before, after M, network func(id string) string, sealed bool) string {
	shown := map[string]specdiff.SpecChange{}
	for _, c := range specdiff.SpecChanges(Copy(before), Copy(after), network) {
		shown[c.What] = c
	}
	var parts []string
	for _, c := range specdiff.SpecChanges(before, after, network) {
		visible, ok := shown[c.What]
		if sealed {
			ok = ok && publicSetting(c.What)
			if kind, _, isLabel := strings.Cut(c.What, "label "); isLabel && !strings.HasPrefix(c.What, "environment ") {
				c.What = kind + "label"
			}
		}
		text := visible.From + " → " + visible.To
		switch {
		case c.To == "" && c.What == "availability": // whose zero value has a name
			text = "active"
		case c.To == "":
			text = "removed"
		case c.From == "" && (!ok || visible.To == Hidden):
			text = "set"
		case c.From == "":
			text = visible.To
		case !ok:
			text = "changed"
		}
		parts = append(parts, c.What+": "+text)
	}
	return strings.Join(slices.Compact(parts), "; ")
}

// Describe lists the settings of a message that refers to no network by ID, in the form of Changes.
func Describe(m proto.Message) string {
	return Changes(m.ProtoReflect().Type().Zero().Interface(), m, func(id string) string { return id })
}
