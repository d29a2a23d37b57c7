package images

import (
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/skep-dev/skep/e2e/harness"
)

// countingRegistry is a registry on a swarm's network that notes who downloads the top layer of its newest image.
type countingRegistry struct {
	addr, door string
	base       v1.Image

	mu      sync.Mutex
	layer   string
	clients []string
	// stall, if set, makes the first download of the layer stop halfway.
	stall []byte
}

func newCountingRegistry(t *testing.T, s *harness.Swarm) *countingRegistry {
	t.Helper()
	s.Docker(t, "m1", "load", "-i", harness.Images(t))
	host, inner := s.NewExternalHost(t), registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	door := httptest.NewServer(inner)
	t.Cleanup(door.Close)
	r := &countingRegistry{addr: host.Addr.String() + ":5000", door: door.Listener.Addr().String(), base: harness.SavedImage(t, s, "m1")}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if half := r.note(req); half != nil {
			w.Header().Set("Content-Length", fmt.Sprint(2*len(half)))
			_, _ = w.Write(half)
			<-req.Context().Done()
		} else {
			req.Header.Del("Range") // this registry rejects open ranges
			inner.ServeHTTP(w, req)
		}
	}))
	_ = server.Listener.Close()
	if err := harness.InNetNS(host.NetNS, func() (err error) {
		server.Listener, err = new(net.ListenConfig).Listen(t.Context(), "tcp", r.addr)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	server.Start()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	return r
}

// note counts a request, and returns what to send if it is to stall.
func (r *countingRegistry) note(req *http.Request) (half []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if req.Method == http.MethodGet && strings.HasSuffix(req.URL.Path, r.layer) {
		host, _, _ := net.SplitHostPort(req.RemoteAddr)
		r.clients = append(r.clients, host)
		half, r.stall = r.stall, nil
	}
	return half
}

func (r *countingRegistry) downloads() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.clients)
}

// release pushes an image with a new layer, and returns its name.
func (r *countingRegistry) release(t *testing.T, tag string, stall bool) string {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	layer, err := random.Layer(4<<20, types.DockerLayer)
	must(err)
	img, err := mutate.AppendLayers(r.base, layer)
	must(err)
	ref, err := name.NewTag(r.door + "/app:" + tag)
	must(err)
	must(remote.Write(ref, img))
	sum, err := layer.Digest()
	must(err)
	packed, err := layer.Compressed()
	must(err)
	data, err := io.ReadAll(packed)
	must(err)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.layer, r.clients = sum.String(), nil
	if stall {
		r.stall = data[:len(data)/2]
	}
	return r.addr + "/app:" + tag
}

// TestLayersFromOtherNodes checks that a registry sends a layer once for all nodes, and that nodes still get their
// image if their source fails or they cannot reach each other.
func TestLayersFromOtherNodes(t *testing.T) {
	s := harness.NewSwarm(t, 1, 3, "--daemon-arg=--insecure-registry=10.0.0.0/8")
	r := newCountingRegistry(t, s)
	create := func(service, image string) {
		s.Docker(t, "m1", "service", "create", "-d", "--name", service, "--mode", "global", "--constraint", "node.role==worker", image, "serve")
	}

	image := r.release(t, "once", false)
	create("once", image)
	s.WantRunning(t, "m1", "once", 3, time.Minute)
	if got := r.downloads(); len(got) != 1 {
		t.Errorf("the registry sent the layer to %s", got)
	}
	if on := s.NodesWithImage(t, r.addr+"/app"); slices.Contains(on, "m1") {
		t.Errorf("the image is on %s, although m1 has no task", on)
	}

	harness.Eventually(t, 10*time.Second, "idle workers close their port", func() error {
		if out := harness.Run(t, "nsenter", "--net="+harness.NetNS(s.Node(t, "w1").PID), "ss", "-Hltn", "sport = 2377"); out != "" {
			return fmt.Errorf("w1 listens: %s", out)
		}
		return nil
	})

	// A node that needs the image later gets it from the others.
	s.Docker(t, "m1", "service", "update", "-d", "--constraint-rm", "node.role==worker", "once")
	s.WantRunning(t, "m1", "once", 4, time.Minute)
	if got := r.downloads(); len(got) != 1 {
		t.Errorf("after a node was added, the registry has sent the layer to %s", got)
	}

	// The daemon at the head of the chain is killed halfway through the layer.
	create("killed", r.release(t, "killed", true))
	var head string
	harness.Eventually(t, 30*time.Second, "a download from the registry", func() error {
		for _, n := range s.Nodes {
			if slices.Contains(r.downloads(), n.Addr) {
				head = n.Name
				return nil
			}
		}
		return errors.New("none has begun")
	})
	time.Sleep(time.Second)
	s.Dev(t, "kill", head)
	s.WantRunning(t, "m1", "killed", 2, time.Minute)
	if got := r.downloads(); len(got) != 2 {
		t.Errorf("the registry sent the layer to %s, want the killed node and the next", got)
	}
	s.Dev(t, "start", head)
	s.WantRunning(t, "m1", "killed", 3, time.Minute)

	// The only node with an image is killed while two others download it, and returns.
	pinned := s.Docker(t, "m1", "service", "inspect", "-f", "{{.Spec.TaskTemplate.ContainerSpec.Image}}", "once")
	commit := func(name string) {
		s.Docker(t, "w1", "run", "--name", name, "--entrypoint", "sh", pinned, "-c", "busybox head -c 2000000 /dev/urandom >/data")
		s.Docker(t, "w1", "commit", "--change", `ENTRYPOINT ["/bin/testapp"]`, name, name+":1")
	}
	commit("alone")
	s.Refresh(t)
	tc := func(args string) {
		harness.Run(t, "nsenter", append([]string{"--net=" + harness.NetNS(s.Node(t, "w1").PID), "tc"}, strings.Fields(args)...)...)
	}
	tc("qdisc add dev eth0 root tbf rate 2mbit burst 32kb latency 50ms")
	create("alone", "alone:1")
	time.Sleep(3 * time.Second)
	s.Dev(t, "kill", "w1")
	harness.Eventually(t, 40*time.Second, "the tasks say what they wait for", func() error {
		out, _ := s.Skep(t, "m1", "explain", "alone")
		return harness.Contains(out, "wait for w1")
	})
	s.Dev(t, "start", "w1")
	s.Refresh(t)
	tc("qdisc del dev eth0 root")
	s.WantRunning(t, "m1", "alone", 3, time.Minute)

	// Behind firewalls, each node asks the registry, and an image without one comes through the leader.
	s.Refresh(t)
	for _, n := range s.ByRole("worker") {
		harness.Run(t, "nsenter", "--net="+harness.NetNS(s.Node(t, n).PID), "nft",
			"add table inet test; add chain inet test in { type filter hook input priority 0; }; add rule inet test in tcp dport 2377 drop")
	}
	create("apart", r.release(t, "apart", false))
	commit("local")
	create("local", "local:1")
	s.WantRunning(t, "m1", "apart", 3, time.Minute)
	s.WantRunning(t, "m1", "local", 3, time.Minute)
	if got := r.downloads(); len(got) != 3 {
		t.Errorf("behind firewalls, the registry sent the layer to %s", got)
	}
}
