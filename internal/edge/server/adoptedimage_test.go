package server_test

import (
	"crypto/rand"
	"log/slog"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/dockerapi/local"
	"github.com/skep-dev/skep/internal/edge/server"
	"github.com/skep-dev/skep/internal/worker/runtime/fake"
)

// adoptedService is a service on a daemon whose registry has the image web:1, also with the digest original.
type adoptedService struct {
	*testing.T

	daemon *daemon
	engine *fake.Engine
	client *client.Client
}

const (
	adoptedName = "example.test/web:1"
	original    = "sha256:1111111111111111111111111111111111111111111111111111111111111111"
)

func newAdoptedService(t *testing.T) *adoptedService {
	t.Helper()
	d := newDaemon(t, false)
	d.found(t, true)
	engine := fake.New(fake.Config{
		Images: []fake.Image{{Ref: "busybox:latest"}}, Registry: []fake.Image{{Ref: adoptedName}, {Ref: adoptedName + "@" + original}},
	})
	node := local.New(local.Config{Engine: engine, Log: slog.New(slog.DiscardHandler), DaemonID: d.Facts().ID, DaemonName: d.Facts().Name})
	return &adoptedService{t, d, engine, clientOf(t, serveAPI(t, newAPI(d, server.APIConfig{Local: node})))}
}

func (s *adoptedService) create(image, originals string) {
	s.Helper()
	if _, err := s.client.ServiceCreate(s.Context(), client.ServiceCreateOptions{Spec: swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: "web", Labels: map[string]string{labels.AdoptedImage: originals}},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: image}},
	}}); err != nil {
		s.Fatal(err)
	}
}

func (s *adoptedService) inspect() swarm.Service {
	s.Helper()
	found, err := s.client.ServiceInspect(s.Context(), "web", client.ServiceInspectOptions{})
	if err != nil {
		s.Fatal(err)
	}
	return found.Service
}

// update gives the service an image, as `docker service update` does, or rolls it back for "".
func (s *adoptedService) update(image string) error {
	have := s.inspect()
	o := client.ServiceUpdateOptions{Version: have.Version, Spec: have.Spec}
	if image == "" {
		o.Rollback = "previous"
	} else {
		o.Spec.TaskTemplate.ContainerSpec.Image = image
	}
	_, err := s.client.ServiceUpdate(s.Context(), have.ID, o)
	return err
}

// An adoption whose image the node has pulled must not follow the tag.
func TestAdoptionPinsPulledImage(t *testing.T) {
	s := newAdoptedService(t)
	if err := s.engine.Pull(t.Context(), adoptedName, "", nil, nil); err != nil {
		t.Fatal(err)
	}
	s.create(adoptedName, original)
	if image := s.inspect().Spec.TaskTemplate.ContainerSpec.Image; !strings.HasPrefix(image, adoptedName+"@sha256:") {
		t.Errorf("the service has the image %s", image)
	}
}

// Another image ends the label, and a rollback to a lost copy works if the registry has its original.
func TestUpdateAndRollbackOfAdoptedImage(t *testing.T) {
	for originals, returns := range map[string]bool{original: true, "sha256:" + strings.Repeat("2", 64): false} {
		s := newAdoptedService(t)
		s.create(adoptedName+"@"+lost, originals)
		if _, err := s.daemon.state.Update(t.Context(), func(tx *store.Tx) error {
			return imagecopies.Keep(tx, rand.Reader, lost, adoptedName, "gone")
		}); err != nil {
			t.Fatal(err)
		}
		for _, step := range []struct{ image, label string }{{adoptedName + "@" + lost, originals}, {"busybox:latest", ""}} {
			if err := s.update(step.image); err != nil || s.inspect().Spec.Labels[labels.AdoptedImage] != step.label {
				t.Errorf("with image %s: labels %v, %v", step.image, s.inspect().Spec.Labels, err)
			}
		}
		if err := s.update(""); (err == nil) != returns || returns && s.inspect().Spec.Labels[labels.AdoptedImage] != originals {
			t.Errorf("rollback with the original %s: labels %v, %v", originals, s.inspect().Spec.Labels, err)
		}
	}
}
