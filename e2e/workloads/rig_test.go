package workloads

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

// routedSwarm is a swarm with HTTPS and the overlay network front, and a client of the router of one node.
type routedSwarm struct {
	*harness.Swarm

	host      *harness.ExternalHost
	transport *http.Transport
}

func newRoutedSwarm(t *testing.T, managers, workers int, router string) *routedSwarm {
	t.Helper()
	s := &routedSwarm{Swarm: harness.NewSwarm(t, managers, workers)}
	s.LoadImages(t)
	s.host = s.NewExternalHost(t)
	addr := s.Node(t, router).Addr
	s.transport = harness.RouterTransport(s.host.NetNS, s.EnableHTTPS(t, "m1"), func() string { return addr })
	s.transport.ForceAttemptHTTP2 = true
	t.Cleanup(s.transport.CloseIdleConnections)
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "front")
	return s
}

// createSite creates the service NAME with the route NAME.test, and waits until the router has its certificate.
func (s *routedSwarm) createSite(t *testing.T, name string, replicas int, labels ...string) {
	t.Helper()
	flags := []string{"--detach", "--network", "front", "--replicas", fmt.Sprint(replicas)}
	for _, label := range append(labels, "skep.https="+name+".test") {
		flags = append(flags, "--label", label)
	}
	s.CreateService(t, "m1", name, flags, "site")
	s.wantCertificate(t, name+".test")
}

// wantCertificate waits for a TLS handshake, without a request that would wake the service.
func (s *routedSwarm) wantCertificate(t *testing.T, host string) {
	t.Helper()
	harness.Eventually(t, time.Minute, host+" has a certificate", func() error {
		c, err := s.transport.DialContext(t.Context(), "tcp", host+":443")
		if err != nil {
			return err
		}
		defer c.Close()
		return tls.Client(c, &tls.Config{RootCAs: s.transport.TLSClientConfig.RootCAs, ServerName: host}).HandshakeContext(t.Context())
	})
}

// get returns the host name of the task that serves a URL.
func (s *routedSwarm) get(ctx context.Context, url string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	response, err := s.transport.RoundTrip(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", url, response.Status)
	}
	host, _, _ := strings.Cut(string(body), " ")
	return host, err
}

// load sends requests from several clients, each at most one per interval, until stop is called. None may fail.
func (s *routedSwarm) load(t *testing.T, url string, clients int, interval time.Duration) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	var failed atomic.Bool
	for range clients {
		all.Go(func() {
			for tick := time.Tick(interval); ctx.Err() == nil; <-tick {
				if _, err := s.get(ctx, url); err != nil && ctx.Err() == nil && !failed.Swap(true) {
					t.Errorf("a request was lost: %v", err)
				}
			}
		})
	}
	stop = func() {
		cancel()
		all.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// taskIDs waits for n running tasks of a service, and returns their sorted IDs.
func (s *routedSwarm) taskIDs(t *testing.T, service string, n int) (ids []string) {
	t.Helper()
	for _, task := range s.WantRunning(t, "m1", service, n, 2*time.Minute) {
		ids = append(ids, task.ID)
	}
	slices.Sort(ids)
	return ids
}

// putToSleep scales an on-demand service to zero without the idle time.
func (s *routedSwarm) putToSleep(t *testing.T, service string) {
	t.Helper()
	s.Docker(t, "m1", "service", "update", "--detach", "--label-add", "skep.scale=0..0", service)
	s.WantRunning(t, "m1", service, 0, time.Minute)
	time.Sleep(autoscale.Every) // the last request must not be in the next sample
	s.Docker(t, "m1", "service", "update", "--detach", "--label-add", "skep.scale=0..1", service)
}

// userOf adds an operator who is limited to a stack, and returns a function that runs skep as that user. The stack shop
// is granted the host web.test.
func (s *routedSwarm) userOf(t *testing.T, stack string) (skep func(args ...string) (string, error)) {
	t.Helper()
	dir := t.TempDir()
	file := filepath.Join(dir, "user.dockercontext")
	for _, args := range [][]string{
		{"https", "grant", "web.test", "--stack", "shop"}, {"user", "add", stack + "-user", "--role", "operator", "--stack", stack, "-o", file},
	} {
		if out, err := s.Skep(t, "m1", args...); err != nil {
			t.Fatalf("skep %s: %v\n%s", args, err, out)
		}
	}
	harness.Run(t, "docker", "--config", dir, "context", "import", "user", file)
	skep = func(args ...string) (string, error) {
		return harness.Try(t, 2*time.Minute, "nsenter", append([]string{
			"--net=" + s.host.NetNS, "env", "-u", "DOCKER_HOST", "NO_PROXY=*", "DOCKER_CONFIG=" + dir, "DOCKER_CONTEXT=user", harness.SkepBinary(t),
		}, args...)...)
	}
	harness.Eventually(t, 30*time.Second, "the user has access", func() error {
		_, err := skep("ls")
		return err
	})
	return skep
}
