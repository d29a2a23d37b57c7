package projectfiles

import (
	"bytes"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/release/projectvolumes"
)

// entry is a file, directory or symbolic link of the project.
type entry struct {
	attributes

	path            string // in the project
	data            []byte
	dir, executable bool
	// private is set if other users may not read it, and enclosed if they may not enter a directory above it.
	private, enclosed bool
	// link is the target of a symbolic link that stays one. resolved is the path that one leads to which was followed.
	link, resolved string
	// deployed is set instead of data for a file that only the swarm has.
	deployed *object
}

func emptyDirectoryAt(path string) entry {
	return entry{path: path, dir: true, attributes: attributes{mode: 0o755}}
}

func (e entry) digest() []byte { return projectvolumes.Digest(e.data, e.link) }

// recordedPath returns the path as a record can store it.
func (e entry) recordedPath() string { return strings.ToValidUTF8(e.path, "?") }

var (
	privateKey = regexp.MustCompile(`PRIVATE KEY( BLOCK)?-----|AGE-SECRET-KEY-|PuTTY-User-Key-File|` +
		`(?i:private_?key"?\s*[=:]\s*"?[a-z0-9+/]{40})`)
	secretName = regexp.MustCompile(`\.(key|p8|p12|pfx|jks|keystore|keytab|der|env|pgpass|netrc)$|(^|/)(\.env\.[^/]*$|secrets?[/.])|passwd$`)
)

// confidential reports whether a file must be a secret, because the API returns the content of a config.
func (e entry) confidential() bool {
	withoutUTF16 := bytes.ReplaceAll(e.data, []byte{0}, nil)
	return e.private || e.enclosed || secretName.MatchString(strings.ToLower(e.path)) || privateKey.Match(withoutUTF16)
}

// tree is what the client has at a source: nothing, a file, or a directory followed by its contents.
type tree []entry

func (t tree) missing() bool     { return len(t) == 0 }
func (t tree) isFile() bool      { return len(t) == 1 && !t[0].dir }
func (t tree) isEmptyFile() bool { return t.isFile() && len(t[0].data) == 0 && t[0].deployed == nil }

func (t tree) withoutDirectories() tree {
	return slices.DeleteFunc(slices.Clone(t), func(e entry) bool { return e.dir })
}

// files counts the entries other than directories.
func (t tree) files() int { return len(t.withoutDirectories()) }

// find returns the entry with a path, or nil.
func (t tree) find(path string) *entry {
	if i := slices.IndexFunc(t, func(e entry) bool { return e.path == path }); i >= 0 {
		return &t[i]
	}
	return nil
}

func (t tree) paths() (list []string) {
	for _, e := range t {
		list = append(list, e.path)
	}
	return list
}
