package registries

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/core/model"
)

// index is the Docker Hub host that serves docker search.
const index = "index.docker.io"

// Search asks Docker Hub for repositories, at most limit. Other registries answer no searches: their protocol has none.
func (c *Client) Search(ctx context.Context, term string, limit int) ([]registry.SearchResult, error) {
	if strings.Contains(term, "://") {
		return nil, model.Errorf(model.Invalid, "invalid repository name: repository name (%s) should not have a scheme", term)
	}
	if host, _, ok := strings.Cut(term, "/"); ok && host != Hub && (strings.ContainsAny(host, ".:") || host == "localhost") {
		return nil, model.Errorf(model.Invalid, "registry %s cannot be searched: only Docker Hub answers searches", host)
	}
	term = strings.TrimPrefix(strings.TrimPrefix(term, Hub+"/"), "library/")
	machines, err := c.hosts(ctx, index, nil)
	if err != nil {
		return nil, err
	}
	m := machines[len(machines)-1]
	m.Path, m.Authorizer = "/v1", nil
	resp, err := ask(ctx, m, "/search?"+url.Values{"q": {term}, "n": {strconv.Itoa(limit)}}.Encode())
	if err != nil {
		return nil, model.Wrap(model.Unavailable, Explain(index, err), "search Docker Hub")
	}
	defer func() { _ = resp.Body.Close() }() // only read from
	if resp.StatusCode != http.StatusOK {
		return nil, model.Errorf(model.Unavailable, "search Docker Hub: it answers %s", resp.Status)
	}
	var found registry.SearchResults
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxPage)).Decode(&found); err != nil {
		return nil, fmt.Errorf("read the answer of Docker Hub: %w", err)
	}
	return found.Results, nil
}
