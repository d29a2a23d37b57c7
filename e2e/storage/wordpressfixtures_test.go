package storage

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

const (
	// blogTimeout bounds every wait. Only a failing test reaches it.
	blogTimeout = 3 * time.Minute
	// blogHome is the manager that takes the commands and the visitor's requests.
	blogHome = "m1"
	blogHost = "blog.localhost"
)

var errInstaller = errors.New("the visitor is sent to the installer")

// blogSwarm is a swarm with a copy of examples/wordpress.
type blogSwarm struct {
	*harness.Example

	netns string                        // of the visitor
	roots atomic.Pointer[x509.CertPool] // nil until the site has HTTPS
}

func newBlogSwarm(t *testing.T) *blogSwarm {
	t.Helper()
	images, err := harness.Try(t, 15*time.Minute, "../../tools/wordpress-images.sh")
	if err != nil {
		t.Fatalf("build the images: %v", err)
	}
	s := &blogSwarm{Example: harness.NewSwarm(t, 3, 0).NewExample(t, "wordpress")}
	s.Replacer = strings.NewReplacer("/mnt/backups", t.TempDir())
	s.netns = s.NewExternalHost(t).NetNS
	s.Sh(t, fmt.Sprintf("skep load '%s/images.tar'; cat '%[1]s/images.env' >>.env", strings.TrimSpace(images)))
	return s
}

// php runs code without single quotes in WordPress, as the web server's user.
func (s *blogSwarm) php(t *testing.T, code string) {
	t.Helper()
	s.Sh(t, `skep exec -u www-data blog_wordpress php -r 'require "wp-load.php"; `+code+`'`)
}

func (s *blogSwarm) publish(t *testing.T, title string) {
	t.Helper()
	s.php(t, `wp_insert_post(["post_title" => "`+title+`", "post_status" => "publish"]);`)
	s.wantPage(t, s.url()+"/", title)
}

// keepOffline adds a plugin that refuses WordPress's own requests, such as its checks for updates.
func (s *blogSwarm) keepOffline(t *testing.T) {
	t.Helper()
	s.Sh(t, `echo '<?php add_filter("pre_http_request", fn() => new WP_Error("offline", "offline"));' |
		skep exec -i -u www-data blog_wordpress sh -ec 'until test -s wp-config.php -a -w wp-config.php; do sleep 1; done
			mkdir wp-content/mu-plugins; cat >wp-content/mu-plugins/offline.php'`)
}

func (s *blogSwarm) nodeOf(t *testing.T, service string) string {
	t.Helper()
	return s.WantRunning(t, blogHome, service, 1, blogTimeout)[0].Node
}

func (s *blogSwarm) useHTTPS(t *testing.T) {
	t.Helper()
	root, err := s.Skep(t, blogHome, "https", "root")
	roots := x509.NewCertPool()
	if err != nil || !roots.AppendCertsFromPEM([]byte(root)) {
		t.Fatalf("skep https root: %v", harness.Unexpected(root, err))
	}
	s.roots.Store(roots)
}

// url returns the site's address, without a final slash.
func (s *blogSwarm) url() string {
	if s.roots.Load() == nil {
		return "http://" + blogHost + ":8080"
	}
	return "https://" + blogHost
}

// request gets a page, or posts a form unless that is empty. Any status but 200 is an error.
func (s *blogSwarm) request(t *testing.T, url, form string) (string, error) {
	t.Helper()
	transport := harness.RouterTransport(s.netns, s.roots.Load(), func() string { return s.Node(t, blogHome).Addr })
	defer transport.CloseIdleConnections()
	client := &http.Client{
		Transport: transport, Timeout: 10 * time.Second,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	var resp *http.Response
	var err error
	if form == "" {
		resp, err = client.Get(url)
	} else {
		client.Timeout = blogTimeout
		resp, err = client.Post(url, "application/x-www-form-urlencoded", strings.NewReader(form))
	}
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if strings.Contains(resp.Header.Get("Location"), "install.php") {
		return "", errInstaller
	}
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", url, resp.Status)
	}
	page, err := io.ReadAll(resp.Body)
	return string(page), err
}

// wantPage waits until a page has a text.
func (s *blogSwarm) wantPage(t *testing.T, url, text string) {
	t.Helper()
	harness.Eventually(t, blogTimeout, url+" shows "+text, func() error {
		page, err := s.request(t, url, "")
		if err == nil && !strings.Contains(page, text) {
			return fmt.Errorf("got a page without it: %.300q", page)
		}
		return err
	})
}

// wantPageWithout waits until a page is served, and checks that it lacks a text.
func (s *blogSwarm) wantPageWithout(t *testing.T, url, text string) {
	t.Helper()
	var page string
	harness.Eventually(t, blogTimeout, url+" is served", func() (err error) {
		page, err = s.request(t, url, "")
		return err
	})
	if strings.Contains(page, text) {
		t.Fatalf("%s shows %q", url, text)
	}
}

// wantNoPage waits until a request fails.
func (s *blogSwarm) wantNoPage(t *testing.T, url string) {
	t.Helper()
	harness.Eventually(t, blogTimeout, url+" fails", func() error {
		if _, err := s.request(t, url, ""); err == nil {
			return errors.New("it is served")
		}
		return nil
	})
}

// watchForInstaller visits the site until the test ends, and fails the test if the site is not installed.
func (s *blogSwarm) watchForInstaller(t *testing.T) {
	t.Helper()
	done := make(chan struct{})
	t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		for ; t.Context().Err() == nil; time.Sleep(2 * time.Second) {
			if _, err := s.request(t, s.url()+"/", ""); errors.Is(err, errInstaller) {
				t.Errorf("at %s: %v", time.Now().Format(harness.TimeFormat), err)
				return
			}
		}
	}()
}
