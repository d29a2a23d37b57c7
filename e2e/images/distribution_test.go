package images

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestImagesWithoutRegistry checks that an image loaded on one node is copied to every node that needs it, regardless
// of which manager gets the request. It is kept on at least two nodes and survives the loss of its source.
func TestImagesWithoutRegistry(t *testing.T) {
	s := harness.NewSwarm(t, 3, 0)
	s.Docker(t, "m2", "load", "-i", harness.Images(t))

	s.Docker(t, "m1", "service", "create", "-d", "--name", "single", "--constraint", "node.hostname==m2", testimage.V2, "serve")
	s.Docker(t, "m1", "service", "create", "--name", "web", "--replicas", "3", "--replicas-max-per-node", "1", testimage.V1, "serve")
	s.WantRunning(t, "m1", "web", 3, 30*time.Second)
	s.WantRunning(t, "m1", "single", 1, 10*time.Second)
	if out := s.Docker(t, "m1", "service", "inspect", "-f", "{{.Spec.TaskTemplate.ContainerSpec.Image}}", "web"); !strings.HasPrefix(out,
		testimage.V1+"@sha256:") {
		t.Errorf("the service's image is %s", out)
	}

	// An image that a task only mounts is copied too.
	s.Docker(t, "m2", "create", "--name", "made", testimage.V1)
	s.Docker(t, "m2", "commit", "--change", "LABEL ref=assets", "made", "assets:1")
	s.Docker(t, "m1", "service", "create", "-d", "--name", "reader", "--constraint", "node.hostname==m3",
		"--mount", "type=image,source=assets:1,target=/assets", testimage.V1, "serve")
	s.WantRunning(t, "m1", "reader", 1, 30*time.Second)
	if on := s.NodesWithImage(t, "assets"); !slices.Equal(on, []string{"m2", "m3"}) {
		t.Errorf("the mounted image is on %s", on)
	}

	// The image of a single task is replicated to a second node, from which a third one fetches it later.
	harness.Eventually(t, 30*time.Second, "a second copy", func() error {
		if on := s.NodesWithImage(t, testimage.V2); len(on) != 2 {
			return fmt.Errorf("it is on %v", on)
		}
		return nil
	})
	on := s.NodesWithImage(t, testimage.V2)
	second := on[0]
	if second == "m2" {
		second = on[1]
	}
	if out := s.Docker(t, second, "image", "prune", "-af"); strings.Contains(out, "Deleted") {
		t.Errorf("prune removed an image that a service needs: %s", out)
	}
	rest := slices.DeleteFunc([]string{"m1", "m3"}, func(n string) bool { return n == second })
	s.Dev(t, "kill", "m2")
	harness.Eventually(t, 30*time.Second, "the other managers keep working", func() error {
		_, err := s.TryDocker(t, 20*time.Second, "m1", "service", "update", "-d", "--constraint-rm", "node.hostname==m2",
			"--constraint-add", "node.hostname=="+rest[0], "single")
		return err
	})
	// The task on m2 counts as running until its replacement has the image.
	harness.Eventually(t, 60*time.Second, "the task runs on "+rest[0], func() error {
		if got := s.WantRunning(t, "m1", "single", 1, 60*time.Second); got[0].Node != rest[0] {
			return fmt.Errorf("%+v", got)
		}
		return nil
	})
}
