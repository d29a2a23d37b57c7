package harness

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"
)

// WebApp is a copy of examples/webapp, with a visitor outside the swarm.
type WebApp struct {
	*Example

	Visitor *ExternalHost
}

// NewWebApp copies the example, and gives the swarm the images that it names.
func (s *Swarm) NewWebApp(t *testing.T) *WebApp {
	t.Helper()
	if _, err := os.Stat("/usr/lib/python3/dist-packages/psycopg2"); err != nil {
		t.Skip("needs python3-flask, python3-gunicorn, python3-pip and python3-psycopg2")
	}
	w := &WebApp{Example: s.NewExample(t, "webapp"), Visitor: s.NewExternalHost(t)}
	if _, err := Try(t, 20*time.Minute, "env", "DOCKER_HOST=unix://"+s.Node(t, "m1").Socket, "../../tools/webapp-images.sh"); err != nil {
		t.Fatalf("build the images: %v", err)
	}
	return w
}

// AddPostgres17 builds postgres:17 from the package of conda-forge.
func (w *WebApp) AddPostgres17(t *testing.T) {
	t.Helper()
	dir, err := filepath.Abs("../../bin/postgresql-17")
	if _, statErr := os.Stat(dir); err != nil || statErr != nil {
		t.Skip("needs PostgreSQL 17 from conda-forge")
	}
	w.Sh(t, fmt.Sprintf(`context=$(mktemp -d); trap 'rm -r "$context"' EXIT
		cp -a '%s'/{bin,lib,share} "$context"; find "$context" -name '*.a' -delete
		printf '%%s\n' 'FROM postgres:15' 'COPY . %[1]s' 'ENV PATH=%[1]s/bin:/usr/bin:/bin' >"$context/Dockerfile"
		DOCKER_BUILDKIT=0 docker build --quiet --tag postgres:17 "$context"`, dir))
}

// Client returns an HTTP client of the visitor. The router must be enabled.
func (w *WebApp) Client(t *testing.T) *http.Client {
	t.Helper()
	root, err := w.Skep(t, "m1", "https", "root")
	roots := x509.NewCertPool()
	if err != nil || !roots.AppendCertsFromPEM([]byte(root)) {
		t.Fatalf("skep https root: %v", Unexpected(root, err))
	}
	address := w.Node(t, "m1").Addr
	transport := RouterTransport(w.Visitor.NetNS, roots, func() string { return address })
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: 30 * time.Second}
}

// Body returns the body of a successful response.
func Body(resp *http.Response, err error) (string, error) {
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %s", resp.Request.URL, resp.Status)
	}
	return string(body), err
}

// WantPage waits until a page has all texts.
func (w *WebApp) WantPage(t *testing.T, url string, texts ...string) {
	t.Helper()
	client := w.Client(t)
	Eventually(t, 3*time.Minute, fmt.Sprint(url, " shows ", texts), func() error {
		page, err := Body(client.Get(url))
		for i := 0; err == nil && i < len(texts); i++ {
			err = Contains(page, texts[i])
		}
		return err
	})
}

// WithoutFailures calls f while the visitor gets some pages in turn. Every request must succeed.
func (w *WebApp) WithoutFailures(t *testing.T, f func(), urls ...string) {
	t.Helper()
	client := w.Client(t)
	visitDuring(t, f, func(n int) error {
		_, err := Body(client.Get(urls[n%len(urls)]))
		return err
	})
}

// WithPageOrSite calls f, which begins and ends a maintenance, while the visitor gets some URLs. Every response must be the
// default maintenance page, or succeed with the URL's text.
func (w *WebApp) WithPageOrSite(t *testing.T, f func(), texts map[string]string) {
	t.Helper()
	client, urls, pages := w.Client(t), slices.Sorted(maps.Keys(texts)), 0
	visitDuring(t, f, func(n int) error {
		url := urls[n%len(urls)]
		resp, err := client.Get(url)
		if err != nil {
			return err
		}
		want := texts[url]
		if resp.StatusCode == http.StatusServiceUnavailable && resp.Header.Get("Retry-After") != "" {
			want = "Down for maintenance"
			pages++
		} else if resp.StatusCode != http.StatusOK {
			return errors.Join(fmt.Errorf("%s: %s", url, resp.Status), resp.Body.Close())
		}
		body, err := io.ReadAll(resp.Body)
		return errors.Join(err, resp.Body.Close(), Contains(string(body), want))
	})
	if t.Logf("%d maintenance pages", pages); pages == 0 {
		t.Error("the visitor has never got the maintenance page")
	}
}

// visitDuring calls f, and meanwhile calls request ten times a second, with the number of its earlier calls.
func visitDuring(t *testing.T, f func(), request func(n int) error) {
	t.Helper()
	done, count := make(chan struct{}), 0
	var visitor sync.WaitGroup
	visitor.Go(func() {
		for ; ; count++ {
			select {
			case <-done:
				return
			case <-time.After(100 * time.Millisecond):
			}
			if err := request(count); err != nil {
				t.Errorf("at %s: %v", time.Now().Format(TimeFormat), err)
			}
		}
	})
	defer func() {
		close(done)
		if visitor.Wait(); count == 0 {
			t.Error("the visitor has sent no request")
		}
		t.Logf("%d requests", count)
	}()
	f()
}
