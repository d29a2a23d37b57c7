package registries

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	ctddocker "github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"
)

// maxAttempts bounds how often a request is sent: without credentials, with them, and once more if they
// had expired.
const maxAttempts = 3

// ask gets a page of a registry's API, with credentials if it asks for them. path begins after /v2. The
// caller closes the answer, whose status may be any.
func ask(ctx context.Context, m ctddocker.RegistryHost, path string) (*http.Response, error) {
	var answers []*http.Response
	for {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, m.Scheme+"://"+m.Host+m.Path+path, http.NoBody)
		if err != nil {
			return nil, fmt.Errorf("query registry: %w", err)
		}
		if m.Header != nil {
			r.Header = m.Header.Clone()
		}
		if m.Authorizer != nil {
			if err := m.Authorizer.Authorize(ctx, r); err != nil {
				return nil, err
			}
		}
		resp, err := m.Client.Do(r)
		if err != nil {
			return nil, err
		}
		answers = append(answers, resp)
		if resp.StatusCode != http.StatusUnauthorized || m.Authorizer == nil || len(answers) == maxAttempts {
			return resp, nil
		}
		if len(answers) > 1 && r.Header.Get("Authorization") != "" {
			return resp, nil // the credentials were sent and rejected
		}
		err = m.Authorizer.AddResponses(ctx, answers)
		if errdefs.IsNotImplemented(err) {
			return resp, nil // unsupported authentication scheme
		}
		_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, maxPage)) // so that the connection can be reused
		err = errors.Join(err, resp.Body.Close())
		if err != nil {
			return nil, err
		}
	}
}

// nextPage returns the path of the page that follows an answer, empty for none. Only the path of the link counts: the
// registry does not send us elsewhere.
func nextPage(m ctddocker.RegistryHost, resp *http.Response) string {
	target, ok := strings.CutPrefix(resp.Header.Get("Link"), "<")
	target, _, _ = strings.Cut(target, ">")
	u, err := resp.Request.URL.Parse(target)
	if !ok || err != nil {
		return ""
	}
	return strings.TrimPrefix(u.RequestURI(), m.Path)
}

// maxPage bounds what is read of an answer.
const maxPage = 8 << 20
