package main

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/moby/buildkit/identity"
	"github.com/moby/buildkit/util/tracing"
	"github.com/moby/go-archive/compression"
)

// uploadHost is the name under which BuildKit finds archives that clients sent. No other machine has it.
const uploadHost = "upload.skep.invalid"

// pairTimeout is how long a build that needs two requests waits for the other one.
const pairTimeout = 5 * time.Second

// uploads are the archives that clients sent as contexts of builds. BuildKit gets them as if from the web.
type uploads struct {
	mu    sync.Mutex
	files map[string]*upload      // by id
	pairs map[string]chan *upload // by the id of a build that waits for its archive, or the reverse
}

// upload is an archive on disk.
type upload struct {
	id, path string
	// dockerfile is the text of the file that the build reads; empty if the archive lacks it.
	dockerfile string
	// hidden are files that clients have to send, and that the context's .dockerignore keeps out of images.
	hidden []string
}

func newUploads() *uploads {
	return &uploads{files: map[string]*upload{}, pairs: map[string]chan *upload{}}
}

// url is where BuildKit finds the archive.
func (u *upload) url() string { return "http://" + uploadHost + "/" + u.id }

// save writes an archive to disk. dockerfile is the file in it that the build reads.
func (u *uploads) save(body io.Reader, dockerfile string) (_ *upload, err error) {
	plain, err := compression.DecompressStream(body)
	if errors.Is(err, io.EOF) {
		return nil, badRequest("the request has no build context: send a tar archive, or set remote=URL")
	}
	if err != nil {
		return nil, badRequest("read build context: %v", err)
	}
	defer func() { _ = plain.Close() }() // only read from
	f, err := os.CreateTemp("", "context")
	if err != nil {
		return nil, fmt.Errorf("store build context: %w", err)
	}
	up := &upload{id: identity.NewID(), path: f.Name()}
	defer func() {
		err = errors.Join(err, f.Close())
		if err != nil {
			_ = os.Remove(f.Name())
		}
	}()
	// BuildKit looks at the first kilobyte to tell an archive from a Dockerfile, which is too little for some
	// archives, such as Python's. What is in gzip's form it always takes for one.
	packed, err := gzip.NewWriterLevel(f, gzip.NoCompression)
	if err != nil {
		return nil, err
	}
	copied := io.TeeReader(plain, packed)
	files := tar.NewReader(copied)
	ignore := ""
	for {
		h, err := files.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, badRequest("the build context is not a complete tar archive: %v", err)
		}
		if h.Typeflag == tar.TypeReg && path.Clean("/"+h.Name) == path.Clean("/"+dockerfile) {
			text, err := io.ReadAll(io.LimitReader(files, maxDockerfile))
			if err != nil {
				return nil, badRequest("read %s: %v", dockerfile, err)
			}
			up.dockerfile = string(text)
		}
		if h.Typeflag == tar.TypeReg && path.Clean("/"+h.Name) == "/.dockerignore" {
			text, err := io.ReadAll(io.LimitReader(files, maxDockerfile))
			if err != nil {
				return nil, badRequest("read .dockerignore: %v", err)
			}
			ignore = string(text)
		}
	}
	if _, err := io.Copy(io.Discard, copied); err != nil { // what follows the archive's end
		return nil, badRequest("read build context: %v", err)
	}
	up.hidden, err = hiddenBy(ignore, ".dockerignore", dockerfile)
	if err != nil {
		return nil, err
	}
	if err := packed.Close(); err != nil {
		return nil, fmt.Errorf("store build context: %w", err)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.files[up.id] = up
	return up, nil
}

// maxDockerfile bounds what is read of a Dockerfile for its list of steps.
const maxDockerfile = 1 << 20

// drop deletes an archive.
func (u *uploads) drop(up *upload) {
	u.mu.Lock()
	delete(u.files, up.id)
	u.mu.Unlock()
	_ = os.Remove(up.path) // prepare deletes what is left
}

// pair returns the channel by which the two requests of a build meet.
func (u *uploads) pair(build string) chan *upload {
	u.mu.Lock()
	defer u.mu.Unlock()
	c := u.pairs[build]
	if c == nil {
		c = make(chan *upload)
		u.pairs[build] = c
	}
	return c
}

func (u *uploads) unpair(build string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.pairs, build)
}

// give hands an archive to the build that waits for it.
func (u *uploads) give(ctx context.Context, build string, up *upload) error {
	defer u.unpair(build)
	select {
	case u.pair(build) <- up:
		return nil
	case <-time.After(pairTimeout):
	case <-ctx.Done():
	}
	return badRequest("no build %s waits for this archive", build)
}

// take waits for the archive of a build.
func (u *uploads) take(ctx context.Context, build string) (*upload, error) {
	defer u.unpair(build)
	select {
	case up := <-u.pair(build):
		return up, nil
	case <-time.After(pairTimeout):
	case <-ctx.Done():
	}
	return nil, badRequest("the archive for build %s was not received", build)
}

// RoundTrip gives BuildKit what it downloads: archives from here, all else from the web.
func (u *uploads) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Host != uploadHost {
		return tracing.DefaultTransport.RoundTrip(r)
	}
	resp := &http.Response{
		Request: r, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: http.Header{}, Body: http.NoBody, StatusCode: http.StatusNotFound,
	}
	u.mu.Lock()
	up := u.files[strings.TrimPrefix(r.URL.Path, "/")]
	u.mu.Unlock()
	if up == nil {
		return resp, nil
	}
	f, err := os.Open(up.path)
	if err != nil {
		return nil, err
	}
	resp.StatusCode, resp.Body, resp.ContentLength = http.StatusOK, f, -1
	return resp, nil
}
