// Package gitimage provides the container of the jobs of `skep git` from the node's own programs, so that no registry is
// needed. The image is empty; the programs and the host's root certificates are mounted into it, read-only.
package gitimage

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"debug/elf"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/platform/programs"
)

// Images is the part of an engine that a Provider needs.
type Images interface {
	InspectImage(ctx context.Context, ref string) (*image.InspectResponse, error)
	Load(ctx context.Context, archive io.Reader) (refs []string, err error)
}

// Provider provides model.GitImage on a node.
type Provider struct {
	Images   Images
	Programs programs.Finder
	// Executable is the path of skep, and Version its version.
	Executable, Version string
}

// Label returns the value of model.GitLabel, or "" if the node lacks the job's program.
func (p *Provider) Label() string {
	if _, err := p.Programs.Find(programs.Git); err != nil {
		return ""
	}
	return p.Version
}

// Mounts returns the files that the job's container needs.
func (p *Provider) Mounts() ([]mount.Mount, error) {
	found, err := p.Programs.Find(programs.Git)
	if err != nil {
		return nil, err
	}
	mounts := []mount.Mount{
		{Type: mount.TypeBind, Source: found[0], Target: gitsource.JobProgram, ReadOnly: true},
		{Type: mount.TypeBind, Source: p.Executable, Target: gitsource.ClientProgram, ReadOnly: true},
	}
	for _, m := range mounts {
		if err := checkStatic(m.Source); err != nil {
			return nil, err
		}
	}
	if bundle := rootCertificates("/"); bundle != "" {
		mounts = append(mounts, mount.Mount{Type: mount.TypeBind, Source: bundle, Target: debianBundle, ReadOnly: true})
	}
	return mounts, nil
}

const debianBundle = "/etc/ssl/certs/ca-certificates.crt"

// rootCertificates returns the file with the root certificates of a file system, or "". It looks where package x509 does.
func rootCertificates(root string) string {
	for _, bundle := range []string{
		debianBundle, "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem", "/etc/pki/tls/cacert.pem",
		"/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", "/etc/ssl/cert.pem",
	} {
		if _, err := os.Stat(filepath.Join(root, bundle)); err == nil {
			return bundle
		}
	}
	return ""
}

// checkStatic refuses a program that needs the host's libraries.
func checkStatic(path string) error {
	f, err := elf.Open(path)
	if err != nil {
		return fmt.Errorf("read program %s: %w", path, err)
	}
	defer f.Close() //nolint:errcheck // only read
	if slices.ContainsFunc(f.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP }) {
		return model.Errorf(model.Precondition, "the program %s is linked dynamically, so it cannot run in a container: "+
			"install a release of Skep, or build it with CGO_ENABLED=0", path)
	}
	return nil
}

// Load gives the node the image, unless it has it.
func (p *Provider) Load(ctx context.Context) error {
	if _, err := p.Images.InspectImage(ctx, model.GitImage); err == nil {
		return nil
	}
	layer := pack(file{"etc/passwd", "nobody:x:65534:65534::" + gitsource.WorkDir + ":\n"})
	config := fmt.Sprintf(`{"architecture":%q,"os":"linux","config":{},"rootfs":{"type":"layers","diff_ids":["sha256:%x"]}}`,
		runtime.GOARCH, sha256.Sum256([]byte(layer)))
	manifest := fmt.Sprintf(`[{"Config":"config.json","RepoTags":[%q],"Layers":["layer.tar"]}]`, model.GitImage)
	archive := pack(file{"layer.tar", layer}, file{"config.json", config}, file{"manifest.json", manifest})
	if _, err := p.Images.Load(ctx, bytes.NewBufferString(archive)); err != nil {
		return fmt.Errorf("create image %s: %w", model.GitImage, err)
	}
	return nil
}

type file struct{ name, content string }

// pack returns a tar archive.
func pack(files ...file) string {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, f := range files { // writes to a buffer do not fail
		_ = w.WriteHeader(&tar.Header{Name: f.name, Mode: 0o644, Size: int64(len(f.content))})
		_, _ = io.WriteString(w, f.content)
	}
	_ = w.Close()
	return b.String()
}
