package images

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/skep-dev/skep/e2e/harness"
)

const (
	// mirrorAddr is on the loopback interface of the node.
	mirrorAddr = "127.0.0.1:5000"

	syntaxDockerfile = `# syntax=docker/dockerfile:1
FROM IMAGE
COPY page /page
RUN <<END
echo " and a heredoc" >>/page
END
`
	syntaxStack = `
name: shop
services:
  web:
    build: .
    entrypoint: [sleep, "9999"]
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: 100ms}}
`
)

// syntaxProject is a project whose Dockerfile names a frontend. Its node has mocks of a mirror of Docker Hub, and of a
// proxy that refuses everything else.
type syntaxProject struct {
	*harness.Forge

	// mirror is the address of the mirror for the test itself.
	mirror string
	// builds has a command for each protocol, which builds the image "built".
	builds map[string]string
}

func newSyntaxProject(t *testing.T) *syntaxProject {
	t.Helper()
	client := builtProgram(t, "buildkit-testclient")
	s := harness.NewSwarm(t, 1, 0, "--daemon-arg=--registry-mirror=http://"+mirrorAddr, "--daemon-arg=--https-proxy=http://"+mirrorAddr)
	inner := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodConnect {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		inner.ServeHTTP(w, r)
	})
	l, err := harness.ListenIn(t.Context(), s.Node(t, "m1").PID, mirrorAddr)
	if err != nil {
		t.Fatal(err)
	}
	onNode, onHost := &httptest.Server{Listener: l, Config: &http.Server{Handler: handler}}, httptest.NewServer(inner)
	onNode.Start()
	t.Cleanup(onNode.Close)
	t.Cleanup(onHost.Close)
	s.LoadImages(t)
	p := &syntaxProject{
		Forge: harness.NewForge(t, &harness.Example{Swarm: s, Dir: t.TempDir()}, nil), mirror: onHost.Listener.Addr().String(),
		builds: map[string]string{
			"legacy":  "DOCKER_BUILDKIT=0 docker build -t built .",
			"session": client + " build " + s.Node(t, "m1").Socket + " . built",
			"buildx":  client + " grpc " + s.Node(t, "m1").Socket + " . built",
		},
	}
	p.Write(t, "Dockerfile", syntaxDockerfile, "compose.yaml", syntaxStack, "page", "a file")
	return p
}

// builtProgram returns the path of a program in bin.
func builtProgram(t *testing.T, program string) string {
	t.Helper()
	path, err := filepath.Abs("../../bin/" + program)
	if err == nil {
		_, err = os.Stat(path)
	}
	if err != nil {
		t.Skipf("bin/%s is not built: %v", program, err)
	}
	return path
}

// pushFrontend stores BuildKit's frontend in the mirror as docker/dockerfile:1. Unlike the built-in one, it gives its
// images the label frontend=external.
func (p *syntaxProject) pushFrontend(t *testing.T, program string) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	archive := filepath.Join(t.TempDir(), "layer.tar")
	harness.Run(t, "tar", "-cf", archive, "-C", filepath.Dir(program), filepath.Base(program))
	layer, err := tarball.LayerFromFile(archive, tarball.WithCompressedCaching)
	must(err)
	img, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{
			Entrypoint: []string{"/" + filepath.Base(program)},
			Env:        []string{"BUILDKIT_FRONTEND_OPT_1000=label:frontend=external"},
			Labels: map[string]string{
				"moby.buildkit.frontend.network.none": "true", "moby.buildkit.frontend.caps": "moby.buildkit.frontend.inputs",
			},
		},
	})
	must(err)
	img, err = mutate.AppendLayers(img, layer)
	must(err)
	tag, err := name.NewTag(p.mirror + "/docker/dockerfile:1")
	must(err)
	must(remote.Write(tag, img))
}

// TestExternalFrontend builds a Dockerfile that begins with "# syntax=docker/dockerfile:1".
func TestExternalFrontend(t *testing.T) {
	harness.SkipUnlessFull(t)
	program := builtProgram(t, "dockerfile-frontend")
	p := newSyntaxProject(t)
	p.pushFrontend(t, program)
	const label = " -f 'frontend={{.Config.Labels.frontend}}'"
	for protocol, build := range p.builds {
		p.Write(t, "page", protocol)
		p.Want(t, build+"; docker run --rm --entrypoint cat built /page; docker inspect built"+label,
			protocol+" and a heredoc", "frontend=external")
	}

	deploy := func(client, page string) {
		t.Helper()
		p.Write(t, "page", page)
		p.Want(t, client+" deploy --wait; skep exec shop_web cat /page; docker inspect shop-web"+label,
			page+" and a heredoc", "frontend=external")
	}
	deploy("skep", "an admin's")
	// The frontend gets the context in another way if that lacks the Dockerfile.
	p.Write(t, ".dockerignore", "Dockerfile\n")
	deploy("skep", "an ignored Dockerfile")
	// The build of an operator may download only images.
	p.Sh(t, "skep allow builds --stack shop")
	p.Write(t, "page", "an operator's")
	operator := p.NewOperator(t, p.NewExternalHost(t), "shop")
	if out, err := operator.Skep("deploy", "--wait", filepath.Join(p.Dir, "compose.yaml")); err != nil {
		t.Fatal(harness.Unexpected(out, err))
	}
	p.Want(t, "skep exec shop_web cat /page; docker inspect shop-web"+label, "an operator's and a heredoc", "frontend=external")

	p.Write(t, "Dockerfile", "# syntax=docker/dockerfile:1\nFROM "+mirrorAddr+"/missing\n")
	if out := p.WantFailure(t, "skep deploy", "/missing:latest: not found"); strings.Contains(out, "frontend") {
		t.Error("the frontend is blamed for a missing base image")
	}
}

// TestUnavailableFrontend checks the error for a frontend that cannot be pulled, and follows its advice.
func TestUnavailableFrontend(t *testing.T) {
	t.Parallel()
	p := newSyntaxProject(t)
	wantError := func(command, frontend, cause string) {
		t.Helper()
		began := time.Now()
		out := p.WantFailure(t, command, "cannot pull the Dockerfile frontend "+frontend+": ", cause, `remove the line "# syntax"`)
		if strings.Contains(out, "base image") {
			t.Errorf("%s blames a base image", command)
		}
		if took := time.Since(began); took > 30*time.Second {
			t.Errorf("%s took %s", command, took)
		}
	}
	for _, build := range p.builds {
		wantError(build, "docker/dockerfile:1", "not found")
	}
	wantError("skep deploy --wait", "docker/dockerfile:1", "not found")
	const unreachable = "127.0.0.1:5001/frontend:1" // nothing listens on that port of the node
	p.Sh(t, "sed -i '1s,=.*,="+unreachable+",' Dockerfile")
	wantError("skep deploy --wait", unreachable, "connection refused")
	p.Want(t, "sed -i '/^# syntax/d' Dockerfile; skep deploy --wait; skep exec shop_web cat /page", "a file and a heredoc")
}
