package agent

import (
	"encoding/base64"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime/fake"
)

func pinnedWeb(digit string) string { return "web:1@sha256:" + strings.Repeat(digit, 64) }

// adoptedTask returns a task of the copy pinnedWeb("0"), which had the digests of pinnedWeb("1") and ("2") in registries.
func adoptedTask(id string) *api.Task {
	t := task(id, api.TaskState_RUNNING)
	t.GetSpec().GetContainer().Image = pinnedWeb("0")
	t.ServiceAnnotations.Labels = map[string]string{labels.AdoptedImage: strings.ReplaceAll(pinnedWeb("1")+","+pinnedWeb("2"), "web:1@", "")}
	return t
}

// loseCopy makes the copy an image that the swarm keeps, and that neither a node nor the registry has.
func (r *rig) loseCopy() {
	r.agent.worker.pulls.swarm = (&swarmOf{kept: true}).take
	for _, digit := range []string{"0", "1"} {
		r.engine.SetPullError(pinnedWeb(digit), model.Errorf(model.NotFound, "manifest unknown"))
	}
}

func (r *rig) wantImage(id, want string) {
	r.Helper()
	c, err := r.engine.Inspect(r.Context(), r.agent.worker.task(id).GetStatus().GetContainer().GetContainerId())
	if err != nil || c.Config.Image != want {
		r.Errorf("task %s: %+v, %v; want the image %s", id, c, err, want)
	}
}

func TestLostCopyIsReplacedByItsOriginal(t *testing.T) {
	inBubble(t, func(r *rig) {
		r.loseCopy()
		r.assign(adoptedTask("t1"))
		r.want("t1", api.TaskState_RUNNING, 1, 1)
		r.wantImage("t1", pinnedWeb("2"))

		// The next task needs no registry, and a service without the label does not get the original.
		r.engine.SetPullError(pinnedWeb("2"), model.Errorf(model.Unavailable, "no route"))
		other := adoptedTask("t3")
		other.ServiceAnnotations.Labels = nil
		r.assign(adoptedTask("t1"), adoptedTask("t2"), other)
		r.want("t2", api.TaskState_RUNNING, 2, 2)
		r.want("t3", api.TaskState_PREPARING, 2, 2)

		r.engine.AddImage(fake.Image{Ref: pinnedWeb("0")})
		r.assign(adoptedTask("t4"))
		r.wantImage("t4", pinnedWeb("0"))
	})
}

func TestTaskWaitsForItsOriginal(t *testing.T) {
	inBubble(t, func(r *rig) {
		r.loseCopy()
		r.engine.SetPullError(pinnedWeb("1"), model.Errorf(model.Denied, "log in first"))
		r.engine.SetPullError(pinnedWeb("2"), model.Errorf(model.Denied, "log in first"))
		r.assign(adoptedTask("t1"))
		r.want("t1", api.TaskState_PREPARING, 0, 0)
		if s := r.agent.worker.task("t1").GetStatus(); !strings.Contains(s.GetMessage()+s.GetErr(), "pull denied: "+pinnedWeb("1")) {
			t.Errorf("the task reports %v", s)
		}
		r.engine.SetPullError(pinnedWeb("1"), nil)
		time.Sleep(5 * time.Minute)
		r.want("t1", api.TaskState_RUNNING, 1, 1)
	})
}

// A user who can delete an image from its registry must not get another one past the checks of that image.
func TestOriginalReplacesOnlyKeptImages(t *testing.T) {
	inBubble(t, func(r *rig) {
		r.loseCopy()
		r.agent.worker.pulls.swarm = new(swarmOf).take
		r.assign(adoptedTask("t1"))
		r.want("t1", api.TaskState_REJECTED, 0, 0)
	})
}

// The label must not get an unsigned image past a rule that the pinned one satisfies.
func TestSignedImageHasNoOriginal(t *testing.T) {
	inBubble(t, func(r *rig) {
		r.loseCopy()
		der, payload, signature := signDigest(t, imagecopies.Digest(pinnedWeb("0")))
		given, err := proto.Marshal(&skepv1.TaskTrust{
			Rule: &skepv1.TrustRule{Images: "*", Keys: []*skepv1.TrustedKey{{Der: der}}},
			Known: &skepv1.ImageSignatures{
				Signatures: []*skepv1.ImageSignature{{Type: signatures.SimpleSigning, Payload: payload, Signature: signature}},
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		signed := adoptedTask("t1")
		signed.Annotations = &api.Annotations{Labels: map[string]string{"skep.trust": base64.StdEncoding.EncodeToString(given)}}
		r.assign(signed)
		r.want("t1", api.TaskState_PREPARING, 0, 0)
	})
}

func TestOriginalIsPulledWithTheTasksCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, adopted, private := newPulls(), adoptedTask("t1"), &fakeRegistry{user: "own"}
		spec := adopted.GetSpec().GetContainer()
		spec.PullOptions = &api.ContainerSpec_PullOptions{RegistryAuth: "eyJ1c2VybmFtZSI6Im93biJ9"} // {"username":"own"}
		p.swarm = (&swarmOf{kept: true}).take
		p.note(pullKey(spec), model.Errorf(model.NotFound, "the registry lacks the copy"))
		if err := p.pullForTask(t.Context(), adopted, private, spec, nil, slog.New(slog.DiscardHandler)); err != nil || private.pulls != 1 {
			t.Errorf("%d pulls, %v", private.pulls, err)
		}
	})
}
