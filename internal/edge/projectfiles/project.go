package projectfiles

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/patternmatcher"

	"github.com/skep-dev/skep/internal/core/storage/hostpath"
)

// Checkout describes the files of a commit that a git job has written. The zero value stands for a user's directory.
type Checkout struct {
	// Root is the top directory. Git tracks every file in it.
	Root string
	// Watched are the paths below Root whose changes are deployed; empty if all are.
	Watched []string
}

// project gives access to the files around a compose file. Its methods take paths relative to that file's directory.
type project struct {
	// root is the top of the git repository, or outside git the directory of the compose file. dir leads from it to that
	// directory.
	root    *os.Root
	dir     string
	watched []string
	inGit   bool
	// index has the tracked paths below root, with false for directories. If it is nil, all that exists counts as tracked.
	index map[string]bool
}

func openProject(ctx context.Context, dir string, checkout Checkout) (*project, error) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return nil, err
	}
	p, top := &project{watched: checkout.Watched}, checkout.Root
	if top == "" {
		top, p.index = findRepository(ctx, dir)
	} else {
		top, err = filepath.EvalSymlinks(top)
		if err != nil {
			return nil, err
		}
	}
	rel, err := filepath.Rel(top, dir)
	p.dir = filepath.ToSlash(rel)
	_, hasTrackedFiles := p.index[p.dir] // otherwise the repository is another project's, as in a home directory
	p.inGit = top != "" && err == nil && filepath.IsLocal(rel) && (p.index == nil || hasTrackedFiles)
	if !p.inGit {
		top, p.dir = dir, "."
	}
	p.root, err = os.OpenRoot(top)
	return p, err
}

// parents returns the directories that a relative path names above itself, the nearest first.
func parents(name string) (list []string) {
	for dir := path.Dir(name); !containsProject(dir) && dir != "/"; dir = path.Dir(dir) {
		list = append(list, dir)
	}
	return list
}

// containsProject reports whether a path is the directory of the compose file, or one above it.
func containsProject(name string) bool { return name == "." || path.Base(name) == ".." }

func (p *project) inRoot(name string) string { return path.Join(p.dir, name) }

// has reports whether a source is within the files that may be read. local is its path as the compose file resolves it,
// which differs if the project was reached through a symbolic link.
func (p *project) has(name, local string) bool {
	if !outside(name) {
		return true
	}
	if strings.HasPrefix(name, "~") || !fs.ValidPath(p.inRoot(name)) {
		return false
	}
	want, _ := os.Lstat(local)
	got, _ := p.root.Lstat(p.inRoot(name))
	return want == nil && got == nil || os.SameFile(want, got)
}

// tracks reports whether git tracks a path or something below it. What lies in a submodule or behind a link counts too.
func (p *project) tracks(name string) bool {
	if !p.inGit || strings.HasPrefix(name, "~") {
		return false
	}
	name = p.inRoot(name)
	if p.index == nil {
		_, err := p.root.Lstat(name)
		return err == nil
	}
	_, listed := p.index[name]
	return listed || slices.ContainsFunc(parents(name), func(dir string) bool { return p.index[dir] })
}

// ignores reports whether a file is untracked, and a .gitignore of the repository matches it.
func (p *project) ignores(name string) bool {
	if !p.inGit || p.tracks(name) {
		return false
	}
	name = p.inRoot(name)
	var patterns []string
	for _, dir := range slices.Backward(append(parents(name), ".")) {
		text, _ := p.root.ReadFile(path.Join(dir, ".gitignore")) // most directories have none
		patterns = append(patterns, ignorePatterns(dir, string(text))...)
	}
	matches, _ := patternmatcher.MatchesOrParentMatches(name, patterns) // an invalid pattern matches nothing
	return matches
}

// resolve returns a path without symbolic links.
func (p *project) resolve(name string) (string, error) {
	dir := filepath.Join(p.root.Name(), p.dir)
	resolved, err := filepath.EvalSymlinks(filepath.Join(dir, name))
	if err == nil {
		resolved, err = filepath.Rel(dir, resolved)
	}
	return filepath.ToSlash(resolved), err
}

// checkWatched fails for a file outside the compose file's directory whose changes would not be deployed.
func (p *project) checkWatched(name string) error {
	covers := func(watched string) bool { return watched == "." || hostpath.Within(watched, p.inRoot(name)) }
	if !outside(name) || len(p.watched) == 0 || slices.ContainsFunc(p.watched, covers) {
		return nil
	}
	watch := p.inRoot(name)
	if dir := path.Dir(name); !containsProject(dir) {
		watch = p.inRoot(dir)
	}
	return fmt.Errorf("a commit that changes only %s would not be deployed: repeat your `skep git add` command with --watch %s",
		Shown(name), quoted(watch))
}
