package build

import (
	"bufio"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/buildcontext"
)

// maxKeptFiles bounds the files of build contexts that a node keeps, in bytes.
const maxKeptFiles = 2 << 30

// Files returns the cache of build contexts.
func (b *Builder) Files() buildcontext.Cache {
	return buildcontext.Cache{Dir: filepath.Join(b.cfg.Dir, "contexts"), MaxBytes: maxKeptFiles}
}

// serveReduced runs a build whose context refers to cached files. The build begins only once all were verified.
func (b *Builder) serveReduced(w http.ResponseWriter, r *http.Request, key string) error {
	_, done, err := b.use(r.Context()) // the program starts during the upload
	if err != nil {
		return err
	}
	defer done()
	whole, err := newUnnamedFile(b.cfg.Dir)
	if err != nil {
		return model.Wrap(model.Internal, err, "store the build context")
	}
	defer whole.Close() //nolint:errcheck // its content is discarded
	buffered := bufio.NewWriterSize(whole, 256<<10)
	switch err := b.Files().Expand(buffered, r.Body, key); {
	case errors.Is(err, buildcontext.ErrStale):
		_, _ = io.Copy(io.Discard, r.Body) // a client that is still sending may miss the response
		return model.Wrap(model.Conflict, err, "read the build context")
	case err != nil:
		return model.Wrap(model.Invalid, err, "read the build context")
	}
	err = buffered.Flush()
	if err == nil {
		_, err = whole.Seek(0, io.SeekStart)
	}
	if err != nil {
		return model.Wrap(model.Internal, err, "store the build context")
	}
	r = r.Clone(r.Context())
	r.Body, r.ContentLength = io.NopCloser(whole), -1
	return b.proxy(w, r, "/build")
}

// newUnnamedFile creates a file that is gone once it is closed, even if the daemon is killed.
func newUnnamedFile(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	f, err := os.CreateTemp(dir, "context-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
