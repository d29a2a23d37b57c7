package compat

import (
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

const (
	prometheusImage = "skep.example/prometheus:debian"
	// importPrometheus makes an image from the installed packages, with the user and the paths of the official one.
	importPrometheus = `
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"
programs="/usr/bin/prometheus /usr/bin/promtool $(command -v busybox)"
cp -L --parents $programs $({ ldd $programs 2>/dev/null || true; } | grep -o '\s/\S*' | sort -u) "$root"
ln -s "$(command -v busybox)" "$root/usr/bin/wget"
install -d -o 65534 -g 65534 "$root/prometheus"
tar -C "$root" -c . | docker import -c 'USER 65534' -c 'ENTRYPOINT ["/usr/bin/prometheus"]' -c 'WORKDIR /prometheus' - ` + prometheusImage
)

// TestPrometheusExample follows the README of examples/prometheus. The harness sets the nodes' metrics-addr.
func TestPrometheusExample(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	for _, program := range []string{"prometheus", "htpasswd"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("needs %s: make deps-full-compat", program)
		}
	}
	s := harness.NewSwarm(t, 1, 1, "--daemon-arg=--metrics-addr=:9323")
	e := s.NewExample(t, "prometheus")
	e.Sh(t, importPrometheus)
	e.Replacer = strings.NewReplacer("-nB admin", "-nbB admin honey", "skep deploy", "PROMETHEUS_IMAGE="+prometheusImage+" skep deploy")
	e.Follow(t, "Deploying")
	check := e.Commands(t, "examples/prometheus/README.md", "Checking the nodes")
	harness.Eventually(t, 2*time.Minute, "both nodes are scraped", func() error {
		time.Sleep(time.Second) // each attempt is logged
		out, err := e.Try(t, check)
		return errors.Join(err, harness.Contains(out, `"m1", job="skep"} => 1`), harness.Contains(out, `"w1", job="skep"} => 1`))
	})
	s.WantProblem(t, "m1", time.Minute)
	if ports := e.Sh(t, "docker service inspect --format '{{len .Endpoint.Ports}}' monitoring_prometheus"); strings.TrimSpace(ports) != "0" {
		t.Errorf("the service publishes %s ports", ports)
	}

	transport := harness.RouterTransport(s.NewExternalHost(t).NetNS, s.EnableHTTPS(t, "m1"), func() string { return s.Node(t, "w1").Addr })
	defer transport.CloseIdleConnections()
	visitor := &http.Client{Transport: transport, Timeout: 10 * time.Second}
	query := fmt.Sprintf("prometheus.localhost/api/v1/query?query=swarm_node_manager&time=%d", time.Now().Unix())
	wantSamples := func(what string) {
		t.Helper()
		harness.Eventually(t, time.Minute, what, func() error {
			body, err := harness.Body(visitor.Get("https://admin:honey@" + query))
			return errors.Join(err, harness.Contains(body, `"instance":"m1"`), harness.Contains(body, `"instance":"w1"`))
		})
	}
	wantSamples("the admin reads the metrics of both nodes")
	for _, login := range []string{"", "admin:wrong@"} {
		response, err := visitor.Get("https://" + login + query)
		if err != nil {
			t.Fatal(err)
		}
		if response.Body.Close(); response.StatusCode != http.StatusUnauthorized {
			t.Errorf("the login %q gets %s", login, response.Status)
		}
	}

	before := s.WantRunning(t, "m1", "monitoring_prometheus", 1, time.Minute)[0].ID
	e.Sh(t, "echo '# edited' >>prometheus.yml\n"+e.Replacer.Replace("skep deploy"))
	if s.WantRunning(t, "m1", "monitoring_prometheus", 1, time.Minute)[0].ID == before {
		t.Error("an edited configuration has not replaced the task")
	}
	wantSamples("the new task has the earlier samples")
	e.Follow(t, "Removing")
}
