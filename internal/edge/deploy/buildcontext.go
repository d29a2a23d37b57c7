package deploy

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/containerd/errdefs"
	archive "github.com/moby/go-archive"
	"github.com/moby/moby/client"
	"github.com/moby/patternmatcher"
	"github.com/moby/patternmatcher/ignorefile"

	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/platform/buildcontext"
	"github.com/skep-dev/skep/internal/platform/readahead"
	"github.com/skep-dev/skep/internal/platform/textfile"
)

// This file sends the directory of a build to the node.

// buildDirectory runs a build whose context is a local directory.
func (p *Deployment) buildDirectory(ctx context.Context, b *compose.Build, o client.ImageBuildOptions, out io.Writer) error {
	if !p.o.SendChanges {
		return p.sendContext(ctx, b, o, nil, out)
	}
	dir, _ := filepath.Rel(p.stack.Dir, b.Context) // the key only decides which files are reused
	key := p.stack.Name + " " + filepath.ToSlash(dir) + " " + b.Dockerfile
	cached, err := p.skep.BuildFiles(ctx, key)
	if err != nil { // the build reports the fault
		return p.sendContext(ctx, b, o, nil, out)
	}
	o.BuildID = buildcontext.BuildIDPrefix + key
	if err := p.sendContext(ctx, b, o, cached, out); !errdefs.IsConflict(err) {
		return err
	}
	return p.sendContext(ctx, b, o, nil, out)
}

// sendContext runs a build with its directory. If the build has an ID, it leaves out the cached files.
func (p *Deployment) sendContext(ctx context.Context, b *compose.Build, o client.ImageBuildOptions, cached []string, out io.Writer) error {
	packed, dockerfile, err := packContext(b)
	if err != nil {
		return err
	}
	defer func() {
		if ctx.Err() == nil { // the archiver logs an error if its reader stops early, as after a refusal
			_, _ = io.Copy(io.Discard, packed)
		}
		_ = packed.Close() // only read
	}()
	o.Dockerfile = dockerfile
	if o.BuildID == "" {
		return p.runBuild(ctx, io.NopCloser(readahead.Filling(packed)), o, out)
	}
	reduced, to := io.Pipe()
	defer reduced.Close() //nolint:errcheck // it returns no error
	go func() { to.CloseWithError(buildcontext.Reduce(to, packed, cached)) }()
	return p.runBuild(ctx, reduced, o, out)
}

// addedDockerfile is the name in the context of a Dockerfile from elsewhere.
const addedDockerfile = ".skep.Dockerfile"

// packContext returns a build's directory as an archive, without what .dockerignore names, and the Dockerfile's
// path in it.
func packContext(b *compose.Build) (packed io.ReadCloser, dockerfile string, err error) {
	dir, err := filepath.EvalSymlinks(b.Context)
	if err != nil {
		return nil, "", fmt.Errorf("read the context: %w", err)
	}
	text, ignoreFiles := []byte(b.Inline), []string{filepath.Join(dir, ".dockerignore")}
	dockerfile = addedDockerfile
	if b.Inline == "" {
		path := b.Dockerfile
		if !filepath.IsAbs(path) {
			path = filepath.Join(dir, path)
		}
		text, err = os.ReadFile(path)
		if err != nil {
			return nil, "", fmt.Errorf("read the Dockerfile: %w", err)
		}
		if filepath.IsLocal(b.Dockerfile) {
			dockerfile = filepath.ToSlash(filepath.Clean(b.Dockerfile))
		}
		ignoreFiles = append([]string{path + ".dockerignore"}, ignoreFiles...)
	}
	ignored, err := readIgnored(ignoreFiles)
	if err != nil {
		return nil, "", err
	}
	packed, err = archive.TarWithOptions(dir, &archive.TarOptions{ExcludePatterns: ignored, ChownOpts: new(archive.ChownOpts)})
	if err != nil {
		return nil, "", fmt.Errorf("read the context: %w", err)
	}
	// The Dockerfile may be ignored, a link, or outside the directory.
	added := map[string]archive.TarModifierFunc{dockerfile: tarFile(dockerfile, text)}
	// the patterns are valid
	if hidden, _ := patternmatcher.MatchesOrParentMatches(dockerfile, ignored); hidden || dockerfile == addedDockerfile {
		added[".dockerignore"] = tarFile(".dockerignore", []byte(dockerfile+"\n.dockerignore\n")) // the builder keeps both out of the image
	}
	return archive.ReplaceFileTarWrapper(packed, added), dockerfile, nil
}

// tarFile puts a file into an archive.
func tarFile(name string, text []byte) archive.TarModifierFunc {
	return func(string, *tar.Header, io.Reader) (*tar.Header, []byte, error) {
		return &tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: 0o644}, text, nil
	}
}

// readIgnored returns the patterns of the first of the files that exists.
func readIgnored(files []string) ([]string, error) {
	for _, name := range files {
		text, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			text, err = textfile.Decode(name, text)
		}
		if err != nil {
			return nil, err
		}
		return ignorefile.ReadAll(bytes.NewReader(text))
	}
	return nil, nil
}
