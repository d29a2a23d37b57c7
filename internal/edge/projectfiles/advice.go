package projectfiles

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/storage/hostpath"
)

// maxAdvised bounds the entries of one choice.
const maxAdvised = 3

// choice is a set of entries for x-skep.files with which a deployment succeeds.
type choice struct {
	entries []string
	effect  string
	// hides names the data that the services would no longer see; "" if there is none.
	hides string
	// pinsFiles is set if it keeps single files, which a program can then change, but not replace.
	pinsFiles bool
}

// risk orders the choices.
func (c choice) risk() int {
	switch {
	case c.hides != "":
		return 2
	case c.pinsFiles:
		return 1
	}
	return 0
}

// skippedError is the error for tracked files that would not reach a volume. The choices that hide data come last.
func (p *Plan) skippedError(top string, changed []string, local tree) error {
	dir := p.mountedAbove(top, changed[0])
	changed = slices.DeleteFunc(changed, func(name string) bool { return !hostpath.Within(dir, name) })
	choices := slices.Concat(p.copyFiles(top, dir, changed, local), p.copyDirectory(top, dir, changed, local))
	if slices.ContainsFunc(changed, func(name string) bool { return p.filledWith(top, name) == nil }) {
		slices.Reverse(choices) // more files are likely to follow, as with migrations
	}
	slices.SortStableFunc(choices, func(a, b choice) int { return cmp.Compare(a.risk(), b.risk()) })
	harmless := len(slices.DeleteFunc(slices.Clone(choices), func(c choice) bool { return c.hides != "" }))
	choices = slices.Insert(choices, harmless,
		choice{entries: []string{Shown(dir) + ": volume"}, effect: "keep the server's files: neither this change nor later ones arrive"})
	verb := "have"
	if len(changed) == 1 {
		verb = "has"
	}
	lines := []string{
		fmt.Sprintf("%s %s changed, but %s is a volume, which is filled only once. Nothing was deployed", few(changed), verb, Shown(dir)),
		"Say in the compose file, below x-skep.files, what you mean:",
	}
	lines = append(lines, format(choices)...)
	if len(local) > maxCopies {
		lines = append(lines, fmt.Sprintf("To release more than %d files, copy them into an image with `build`.", maxCopies))
	}
	return errors.New(strings.Join(lines, "\n"))
}

// unreadableError is the error for tracked files with which no volume can have been filled.
func (p *Plan) unreadableError(top string, cause error) error {
	dir := p.mountedAbove(top, top)
	return fmt.Errorf("the tracked files in %s cannot be compared with its volume. Nothing was deployed\n"+
		"To keep the server's files and stop comparing, add `%s: volume` below x-skep.files. The cause: %w", Shown(dir), Shown(dir), cause)
}

// format returns a line for each entry. The effect of a choice follows its first entry.
func format(choices []choice) (lines []string) {
	width := 0
	for _, c := range choices {
		for _, e := range c.entries {
			width = max(width, len(e))
		}
	}
	for _, c := range choices {
		effect := c.effect
		if c.hides != "" {
			effect += ". This hides " + c.hides
		} else if c.pinsFiles {
			effect += ". The program can then change those files, but not replace them or add others beside them"
		}
		for _, e := range c.entries {
			lines = append(lines, fmt.Sprintf("  %-*s   %s", width, e, effect))
			effect = "(together with the line above)"
		}
	}
	return lines
}

// copyFiles returns the choice to copy only the changed files, if a copy can stand for each.
func (p *Plan) copyFiles(top, dir string, changed []string, local tree) []choice {
	isRemovedOrLink := func(name string) bool { return local.find(name) == nil || local.find(name).link != "" }
	if len(changed) > maxAdvised || changed[0] == dir || slices.ContainsFunc(changed, isRemovedOrLink) {
		return nil
	}
	what := "these files"
	if len(changed) == 1 {
		what = "this file"
	}
	c := choice{effect: fmt.Sprintf("deploy %s with each release, read-only, and keep the rest of %s", what, Shown(dir))}
	for _, name := range changed {
		c.entries = append(c.entries, Shown(name)+": copy")
		c.hides = cmp.Or(c.hides, p.writesTo(top, name, nil).String())
	}
	return []choice{c}
}

// copyDirectory returns the choice to copy a directory, if it is small enough. The paths to which tasks have
// written stay in the volume, unless they have changed.
func (p *Plan) copyDirectory(top, dir string, changed []string, local tree) []choice {
	if len(local) > maxCopies {
		return nil
	}
	c := choice{entries: []string{Shown(dir) + ": copy"}, effect: "deploy all of it with each release, read-only"}
	var kept []string
	for _, inner := range p.within(dir)[1:] {
		if inner.declared() || inner.followsRelease() || p.written(inner) {
			kept = append(kept, inner.path)
		}
	}
	written := p.writesTo(top, dir, kept)
	for len(written.files) > 0 && len(c.entries) <= maxAdvised {
		data := cmp.Or(dataDirectory(dir, written.files[0], local), written.files[0])
		if data == dir || slices.ContainsFunc(changed, func(name string) bool { return hostpath.Within(data, name) }) {
			break
		}
		kept, c.entries = append(kept, data), append(c.entries, Shown(data)+": volume")
		c.pinsFiles = c.pinsFiles || data == written.files[0]
		c.effect = "deploy it with each release, read-only, except where tasks have written"
		written = p.writesTo(top, dir, kept)
	}
	c.hides = written.String()
	return []choice{c}
}

// dataDirectory returns the directory below dir that holds a written file: the outermost one without files of the
// project, or else its own. It returns "" for a file in dir itself.
func dataDirectory(dir, written string, local tree) string {
	data := path.Dir(written)
	if len(data) <= len(dir) {
		return ""
	}
	for _, outer := range parents(data) {
		if len(outer) > len(dir) && !slices.ContainsFunc(local, func(e entry) bool { return hostpath.Within(outer, e.path) }) {
			data = outer
		}
	}
	return data
}
