package registries

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	ctddocker "github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/core/model"
)

// Tags returns all tags of a repository, as the registry that named is in lists them.
func (c *Client) Tags(ctx context.Context, host, repository string, auth *registry.AuthConfig) ([]string, error) {
	ctx = ctddocker.WithScope(ctx, "repository:"+repository+":pull")
	machines, err := c.hosts(ctx, host, auth)
	if err != nil {
		return nil, err
	}
	m := machines[len(machines)-1] // a mirror may list only the tags that it has cached
	var all []string
	for next := "/" + repository + "/tags/list"; next != ""; {
		page, further, err := tagsPage(ctx, m, next)
		if err != nil {
			return nil, Explain(host, err)
		}
		all = append(all, page...)
		if len(all) > maxTags {
			return nil, model.Errorf(model.Exhausted, "repository %s/%s has more than %d tags: name those that you want", host, repository, maxTags)
		}
		next = further
	}
	return all, nil
}

// maxTags bounds the tags of a repository that one pull may ask for.
const maxTags = 10000

// tagsPage returns a part of a list of tags and the path of the next one, empty for none.
func tagsPage(ctx context.Context, m ctddocker.RegistryHost, path string) (tags []string, next string, err error) {
	resp, err := ask(ctx, m, path)
	if err != nil {
		return nil, "", err
	}
	defer func() { _ = resp.Body.Close() }() // only read from
	if resp.StatusCode == http.StatusNotFound {
		return nil, "", fmt.Errorf("list tags: %w", errdefs.ErrNotFound)
	}
	if resp.StatusCode != http.StatusOK {
		return nil, "", remoteerrors.NewUnexpectedStatusErr(resp)
	}
	var page struct{ Tags []string }
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxPage)).Decode(&page); err != nil {
		return nil, "", fmt.Errorf("read list of tags: %w", err)
	}
	return page.Tags, nextPage(m, resp), nil
}
