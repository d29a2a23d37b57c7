package projectfiles

import (
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/phrase"
)

const (
	// maxName leaves room for the number of a version in the 64 characters that a config's name may have.
	maxName = 58
	// separator stands for a slash in names.
	separator = "--"
)

var (
	plainPath     = regexp.MustCompile(`^[a-zA-Z0-9]+([-_./][a-zA-Z0-9]+)*$`)
	versioned     = regexp.MustCompile(`\.[0-9]+$`)
	needsNoQuotes = regexp.MustCompile(`^[-_.~/+@\pL\pN]+$`)
	notInNames    = regexp.MustCompile(`[^-_.a-zA-Z0-9]+`)
)

// Name returns the name of the volume, config or secret for a path of a project. A name that does not spell the whole
// path ends in its hash.
//
// Deployments find their data by these names, so the mapping must never change.
func Name(stack, path string) string {
	spelled := strings.Trim(notInNames.ReplaceAllString(strings.ReplaceAll(path, "/", separator), "_"), "-_.")
	name := stack + "_" + spelled
	if plainPath.MatchString(path) && !versioned.MatchString(path) && len(name) <= maxName {
		return name
	}
	sum := sha256.Sum256([]byte(path))
	suffix := "-" + hex.EncodeToString(sum[:4])
	return name[:min(len(name), max(len(stack)+1, maxName-len(suffix)))] + suffix
}

// outside reports whether a path leads out of the directory of the compose file.
func outside(path string) bool { return volumespec.OutsideProject(path) }

// Shown returns a path as a compose file writes it.
func Shown(path string) string { return quoted(volumespec.ShownPath(path)) }

// quoted adds quotes if YAML, a shell or a terminal would interpret a part of a path.
func quoted(path string) string {
	if needsNoQuotes.MatchString(path) {
		return path
	}
	return strconv.Quote(path)
}

// few lists the first of some paths.
func few(paths []string) string {
	var shown []string
	for _, path := range paths {
		shown = append(shown, Shown(path))
	}
	return phrase.Few(shown)
}
