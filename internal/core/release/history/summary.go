package history

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/specdiff"
)

// Summary describes a change in a few words, such as "image web:1.4 → web:1.5". It gives values only for settings that
// are short and cannot hold a password.
func Summary(c specdiff.SpecChange) string {
	from, to := c.From, c.To
	if c.What == "image" {
		from, to = shortImages(from, to)
	}
	shown := slices.Contains([]string{"image", "replicas", "ports", "user", "placement constraints"}, c.What) ||
		strings.HasSuffix(c.What, " limit") || strings.HasPrefix(c.What, "reserved ")
	switch {
	case c.What == "force update":
		return "restart forced"
	case c.What == "replicas": // zero is not stored
		return "replicas " + cmp.Or(from, "0") + " → " + cmp.Or(to, "0")
	case to == "":
		return c.What + " removed"
	case shown && from == "":
		return c.What + " " + to
	case shown:
		return c.What + " " + from + " → " + to
	case from == "":
		return c.What + " added"
	default:
		return c.What + " changed"
	}
}

// shortImages drops the digests of two images if their names differ, and otherwise abbreviates them.
func shortImages(a, b string) (shortA, shortB string) {
	nameA, _, _ := strings.Cut(a, "@")
	nameB, _, _ := strings.Cut(b, "@")
	if nameA != nameB {
		a, b = nameA, nameB
	}
	short := func(image string) string {
		const mark, digits = "sha256:", 12
		if i := strings.Index(image, mark); i >= 0 {
			return image[:min(len(image), i+len(mark)+digits)]
		}
		return image
	}
	return short(a), short(b)
}
