package registries

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	ctddocker "github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
)

// Repository is one repository of a registry, with the endpoints that serve it.
type Repository struct {
	host, path string
	machines   []ctddocker.RegistryHost
}

// Repository returns a repository to read small files from. auth may be nil.
func (c *Client) Repository(ctx context.Context, named reference.Named, auth *registry.AuthConfig) (*Repository, error) {
	machines, err := c.hosts(ctx, reference.Domain(named), auth)
	if err != nil {
		return nil, err
	}
	return &Repository{host: reference.Domain(named), path: reference.Path(named), machines: machines}, nil
}

// ErrTooLarge reports that a file exceeds the caller's size limit.
var ErrTooLarge = errors.New("too large")

// maxPages bounds the pages of one list.
const maxPages = 16

// Get returns a file of the repository, such as manifests/TAG, of at most limit bytes: from the first endpoint
// that has it. accept lists media types, and may be empty. The error is ErrNotFound if the registry itself lacks it,
// also while a mirror is down.
func (r *Repository) Get(ctx context.Context, path, accept string, limit int64) ([]byte, error) {
	pages, err := r.Pages(ctx, path, accept, limit)
	if err != nil {
		return nil, err
	}
	return pages[0], nil
}

// Pages is Get for a list that a registry may send in several pages.
func (r *Repository) Pages(ctx context.Context, path, accept string, limit int64) (pages [][]byte, err error) {
	ctx = ctddocker.WithScope(ctx, "repository:"+r.path+":pull")
	for _, m := range r.machines {
		target := "/" + r.path + "/" + path
		if m.Host != r.host {
			target += "?ns=" + url.QueryEscape(r.host) // so that a mirror of several registries knows which is meant
		}
		if accept != "" {
			m.Header = m.Header.Clone()
			if m.Header == nil {
				m.Header = http.Header{}
			}
			m.Header.Set("Accept", accept)
		}
		for pages, err = nil, nil; target != "" && err == nil && len(pages) < maxPages; {
			var page []byte
			page, target, err = read(ctx, m, target, limit)
			pages = append(pages, page)
		}
		if err == nil {
			return pages, nil
		}
	}
	return nil, Explain(r.host, fmt.Errorf("%s of %s/%s: %w", path, r.host, r.path, err))
}

// read returns a page and the path of the next one, empty for none.
func read(ctx context.Context, m ctddocker.RegistryHost, path string, limit int64) (data []byte, next string, err error) {
	resp, err := ask(ctx, m, path)
	if err != nil {
		return nil, "", err
	}
	defer func() { _ = resp.Body.Close() }() // only read from
	switch {
	case resp.StatusCode == http.StatusNotFound:
		return nil, "", errdefs.ErrNotFound
	case resp.StatusCode != http.StatusOK:
		return nil, "", remoteerrors.NewUnexpectedStatusErr(resp)
	}
	data, err = io.ReadAll(io.LimitReader(resp.Body, limit+1))
	if err != nil {
		return nil, "", err
	}
	if int64(len(data)) > limit {
		return nil, "", fmt.Errorf("%w: more than %d bytes", ErrTooLarge, limit)
	}
	return data, nextPage(m, resp), nil
}
