package servicecmd_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

// swarmWithoutPaths serves a swarm whose nodes have no source of a bind mount, and counts the archives that it loads.
func swarmWithoutPaths(t *testing.T) (host string, loads *atomic.Int32) {
	t.Helper()
	return swarmThatFinds(t, "{}")
}

// swarmThatFinds is swarmWithoutPaths with a response to the search for paths.
func swarmThatFinds(t *testing.T, paths string) (host string, loads *atomic.Int32) {
	t.Helper()
	swarm, loads := fakeswarm.New(), new(atomic.Int32)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasSuffix(r.URL.Path, "/host-paths/find"):
			_, _ = io.WriteString(w, paths)
		case r.URL.Path == "/skep/v1/volumes":
			_, _ = io.WriteString(w, "{}")
		case strings.HasSuffix(r.URL.Path, "/images/load"):
			loads.Add(1)
		default:
			swarm.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	return "tcp://" + server.Listener.Addr().String(), loads
}

func TestCopyFilesIsAdvisedOnlyIfItCreatesTheDirectory(t *testing.T) {
	for keys, advised := range map[string]bool{
		"volumes: ['/srv/a:/a']":                                      true,
		"volumes: ['/srv/a,b:/a']":                                    false,
		"volumes: ['/srv/a:/a'], deploy: {mode: global}":              false,
		"volumes: ['/srv/a:/a'], deploy: {labels: [skep.stay=false]}": false,
	} {
		host, _ := swarmWithoutPaths(t)
		file := clitest.WriteCompose(t, "{name: s, services: {a: {image: x, "+keys+"}}}")
		out := clitest.Must(t, host, "deploy", "-d", "--resolve-image=never", file)
		if !strings.Contains(out, "no node has /srv/a") || strings.Contains(out, "`skep deploy --copy-files` creates") != advised {
			t.Errorf("%s: %s", keys, out)
		}
	}
}

func TestImagesAreLoadedAfterTheCheckOfSources(t *testing.T) {
	archive := filepath.Join(t.TempDir(), "images.tar")
	if err := os.WriteFile(archive, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	host, loads := swarmWithoutPaths(t)
	file := clitest.WriteCompose(t, "{name: s, services: {a: {image: x, volumes: ['/srv/a:/a']}}}")
	_, err := clitest.Run(t, host, "deploy", "--wait", "--load", archive, file)
	if err == nil || !strings.Contains(err.Error(), "nothing was changed") || loads.Load() != 0 {
		t.Errorf("%d archives were loaded before the error %v", loads.Load(), err)
	}
	if clitest.Must(t, host, "deploy", "-d", "--resolve-image=never", "--load", archive, file); loads.Load() != 1 {
		t.Errorf("a deployment that only warns has loaded %d archives", loads.Load())
	}
}

func TestOldNodeRaisesNoDoubtAboutDeployedSource(t *testing.T) {
	host, _ := swarmThatFinds(t, `{"unanswered": ["w1"]}`)
	file := clitest.WriteCompose(t, "{name: s, services: {a: {image: x, volumes: ['/srv/a:/a']}}}")
	const doubt = "no node is known to have /srv/a (no answer from w1)"
	if out := clitest.Must(t, host, "deploy", "--resolve-image=never", file); !strings.Contains(out, doubt) {
		t.Errorf("a new source: %s", out)
	}
	if out := clitest.Must(t, host, "deploy", "--resolve-image=never", file); strings.Contains(out, doubt) {
		t.Errorf("a source that the stack already mounts: %s", out)
	}
}
