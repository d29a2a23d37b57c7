package gitjob

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
)

// TestCheckoutEqualsGit fetches repositories from git, which sends their large, similar files as deltas of each other,
// and compares the result with git's own clone.
func TestCheckoutEqualsGit(t *testing.T) {
	t.Parallel()
	random := rand.NewChaCha8([32]byte{})
	raw := make([]byte, 600_000)
	_, _ = random.Read(raw)
	base := []byte(hex.EncodeToString(raw))
	chain := [][]byte{base}
	for range 4 {
		chain = append(chain, shuffled(rand.New(random), chain[len(chain)-1]))
	}
	for name, versions := range map[string][][]byte{
		"parts that have changed places": {base, slices.Concat(base[1000:2000], base[:1000], base[20_000:])},
		"a repeated part":                {base, slices.Concat(base[:5000], base[:5000], base[50_000:])},
		"a small part of a large file":   {base, slices.Concat(base[9000:400_000], base[:2000], base[600_000:900_000])},
		"a series of edits":              chain,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			origin, work := commitVersions(t, versions), t.TempDir()
			runGit(t, work, "clone", "--quiet", "--depth=1", "file://"+origin, "git")
			server := &remote{source: &skepv1.GitSource{Url: "file://" + origin}}
			commit, err := download(t.Context(), server, plumbing.Main, work+"/objects")
			if err != nil {
				t.Fatal(err)
			}
			packs, _ := filepath.Glob(work + "/objects/objects/pack/*.idx")
			if stats := runGit(t, origin, append([]string{"verify-pack", "--stat-only"}, packs...)...); !strings.Contains(stats, "chain length") {
				t.Fatalf("git has sent no delta:\n%s", stats)
			}
			if _, err := checkout(commit, work+"/skep", limits{gitsource.MaxFiles, gitsource.MaxBytes}); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(readTree(t, work+"/git"), readTree(t, work+"/skep")); diff != "" {
				t.Errorf("the checkouts differ (-git +skep):\n%s", diff)
			}
		})
	}
}

// shuffled returns text with some parts moved, and a few bytes less.
func shuffled(random *rand.Rand, text []byte) []byte {
	for range 5 {
		size := 1 + random.IntN(20_000)
		from := random.IntN(len(text) - size)
		rest := slices.Concat(text[:from], text[from+size:])
		text = slices.Insert(rest, random.IntN(len(rest)), text[from+1:from+size]...)
	}
	return text
}

// commitVersions returns a repository with the versions of a file in one commit, beside a script, a link and an empty file.
func commitVersions(t *testing.T, versions [][]byte) (dir string) {
	t.Helper()
	dir = t.TempDir()
	write := func(name string, content []byte, mode fs.FileMode) {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, content, mode); err != nil {
			t.Fatal(err)
		}
	}
	for i, content := range versions {
		write(fmt.Sprintf("v%d/library.bundle.min.js", i), content, 0o644)
	}
	write("bin/run", []byte("#!/bin/sh\n"), 0o755)
	write("empty", nil, 0o644)
	if err := os.Symlink("v0", filepath.Join(dir, "current")); err != nil {
		t.Fatal(err)
	}
	runGit(t, dir, "init", "--quiet", "--initial-branch=main")
	runGit(t, dir, "add", "--all")
	runGit(t, dir, "-c", "user.name=Test", "-c", "user.email=test@example.com", "commit", "--quiet", "--message=Vendor a library")
	return dir
}

func runGit(t *testing.T, dir string, args ...string) string {
	t.Helper()
	c := exec.CommandContext(t.Context(), "git", args...)
	c.Dir, c.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1"} // without the user's settings
	out, err := c.CombinedOutput()
	if err != nil {
		t.Fatalf("git %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// readTree describes each entry of a checkout by its path.
func readTree(t *testing.T, dir string) map[string]string {
	t.Helper()
	tree, files := map[string]string{}, os.DirFS(dir)
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case name == ".git":
			return fs.SkipDir
		case entry.IsDir():
			tree[name] = "directory"
			return nil
		case entry.Type() == fs.ModeSymlink:
			target, err := fs.ReadLink(files, name)
			tree[name] = "link to " + target
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		content, err := fs.ReadFile(files, name)
		tree[name] = fmt.Sprintf("executable %t, SHA-256 %x", info.Mode()&0o100 != 0, sha256.Sum256(content))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return tree
}
