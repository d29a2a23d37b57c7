package restic

import (
	"context"
	"encoding/json"
	"io"
	"slices"
	"strings"
)

// File is an entry of a snapshot.
type File struct {
	// Path is absolute.
	Path string `json:"path"`
	// Type is file, dir, symlink and so on.
	Type string `json:"type"`
	Size uint64 `json:"size"`
}

// Files visits those of some absolute paths that a snapshot has, and their entries. With recursive, it visits all below
// them.
func (r *Repository) Files(ctx context.Context, id string, recursive bool, paths []string, visit func(File)) error {
	args := []string{"ls", "--no-lock", "--json"}
	if recursive {
		args = append(args, "--recursive")
	}
	decode := func(line []byte) {
		var f File
		if json.Unmarshal(line, &f) == nil && f.Path != "" { // the first line describes the snapshot
			visit(f)
		}
	}
	return r.run(ctx, command{args: slices.Concat(args, []string{"--", id}, paths), stdout: &lines{visit: decode}})
}

// Read reads and verifies all data below an absolute path of a snapshot, and stores none of it.
func (r *Repository) Read(ctx context.Context, id, path string) error {
	return r.Dump(ctx, id, path, io.Discard)
}

// Literal returns the pattern that matches only a path.
func Literal(path string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}
