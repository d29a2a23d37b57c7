package projectfiles

import (
	"context"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
)

// findRepository returns the top of the work tree that contains a directory, or "", and its index.
func findRepository(ctx context.Context, dir string) (top string, index map[string]bool) {
	if _, err := os.Stat(filepath.Join(dir, ".git")); err == nil {
		return dir, readIndex(ctx, dir)
	}
	if dir == filepath.Dir(dir) {
		return "", nil
	}
	return findRepository(ctx, filepath.Dir(dir))
}

// readIndex returns nil if git is not installed or refuses the repository, so that no change is overlooked.
func readIndex(ctx context.Context, top string) map[string]bool {
	// The configuration of a repository could otherwise name a program to run.
	out, err := exec.CommandContext(ctx, "git", "-C", top, "-c", "core.fsmonitor=", "ls-files", "-z").Output()
	if err != nil {
		return nil
	}
	index := map[string]bool{}
	for name := range strings.FieldsFuncSeq(string(out), func(r rune) bool { return r == 0 }) {
		index[name], index["."] = true, false
		for _, dir := range parents(name) {
			index[dir] = false
		}
	}
	return index
}

// ignorePatterns converts the .gitignore of a directory to patterns that start at the top of the repository, as those of
// a .dockerignore do. A git job has no git to ask.
func ignorePatterns(dir, text string) (patterns []string) {
	for line := range strings.Lines(strings.TrimPrefix(text, "\ufeff")) {
		pattern, isException := strings.CutPrefix(strings.TrimSpace(line), "!")
		if pattern == "" || line[0] == '#' {
			continue
		}
		pattern, isDirectory := strings.CutSuffix(pattern, "/")
		if !strings.Contains(pattern, "/") {
			pattern = "**/" + pattern
		}
		pattern = path.Join(dir, pattern)
		if isDirectory {
			pattern += "/*"
		}
		if isException {
			pattern = "!" + pattern
		}
		patterns = append(patterns, pattern)
	}
	return patterns
}
