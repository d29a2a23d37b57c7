package skep

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode"
)

// page is one page of the documentation.
type page struct {
	path string
	// text is without blocks of code.
	text string
	// anchors are what links can lead to.
	anchors map[string]bool
}

func pages(t *testing.T) map[string]page {
	t.Helper()
	out := make(map[string]page)
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && path != "." && (strings.HasPrefix(d.Name(), ".") || path == "bin") {
			return filepath.SkipDir
		}
		if d.IsDir() || filepath.Ext(path) != ".md" {
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		path = filepath.ToSlash(path)
		out[path] = readPage(path, string(text))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func readPage(path, text string) page {
	p := page{path: path, anchors: map[string]bool{}}
	var kept strings.Builder
	fenced := false
	for line := range strings.Lines(text) {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			fenced = !fenced
			continue
		}
		if fenced {
			continue
		}
		kept.WriteString(line)
		if title := strings.TrimLeft(line, "#"); title != line && strings.HasPrefix(title, " ") {
			p.anchors[anchor(title)] = true
		}
	}
	p.text = kept.String()
	return p
}

// anchor returns what a link to a heading is called.
func anchor(title string) string {
	title = regexp.MustCompile(`\[([^\]]*)\]\([^)]*\)`).ReplaceAllString(title, "$1")
	return strings.Map(func(r rune) rune {
		switch {
		case r == ' ':
			return '-'
		case unicode.IsLetter(r) || unicode.IsDigit(r) || r == '-' || r == '_':
			return unicode.ToLower(r)
		default:
			return -1
		}
	}, strings.TrimSpace(title))
}

// TestLinks follows every link between pages, and to a place in one.
func TestLinks(t *testing.T) {
	all := pages(t)
	link := regexp.MustCompile(`\]\(([^)\s]+)\)`)
	for path, p := range all {
		for _, m := range link.FindAllStringSubmatch(p.text, -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			file, place, _ := strings.Cut(m[1], "#")
			target := path
			if file != "" {
				target = filepath.ToSlash(filepath.Join(filepath.Dir(path), file))
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: the link %s leads nowhere", path, m[1])
			} else if to, ok := all[target]; place != "" && (!ok || !to.anchors[place]) {
				t.Errorf("%s: the link %s leads to no heading", path, m[1])
			}
		}
	}
}

// TestPlaces looks for every path of the repository that a page names, and for every name that
// it says is in one: `name` in `path`.
func TestPlaces(t *testing.T) {
	place := regexp.MustCompile("(?:`(\\w+)` in )?`((?:api|bench|client|cmd|control|core|docs|e2e|edge|examples|internal|node|platform|sim|tools|worker)/[\\w./-]*)`")
	for path, p := range pages(t) {
		for _, m := range place.FindAllStringSubmatch(p.text, -1) {
			if _, err := os.Stat(m[2]); err != nil && !strings.HasPrefix(path, "docs/") {
				m[2] = "internal/" + m[2] // the pages for contributors omit this prefix
			}
			if _, err := os.Stat(m[2]); err != nil {
				t.Errorf("%s: there is no %s", path, m[2])
			} else if m[1] != "" && !mentions(t, m[2], m[1]) {
				t.Errorf("%s: there is no %s in %s", path, m[1], m[2])
			}
		}
	}
}

// mentions reports whether a file, or a file of a directory, has a word.
func mentions(t *testing.T, path, word string) bool {
	t.Helper()
	files := []string{path}
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		files, err = filepath.Glob(filepath.Join(path, "*.go"))
		if err != nil {
			t.Fatal(err)
		}
	}
	name := regexp.MustCompile(`\b` + word + `\b`)
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		if name.Match(text) {
			return true
		}
	}
	return false
}
