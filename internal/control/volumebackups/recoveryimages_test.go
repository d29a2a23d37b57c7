package volumebackups_test

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/volumebackups"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

const recoveredDigest = "sha256:2222222222222222222222222222222222222222222222222222222222222222"

// imageOn is the ID of the only node that has the recovered image.
type imageOn string

func (imageOn) ReadBlob(context.Context, string, string, string, io.Writer) (string, error) {
	return "", errors.ErrUnsupported
}

func (holder imageOn) OwnDigest(_ context.Context, nodeID, _ string) (string, error) {
	if nodeID != string(holder) {
		return "", model.Errorf(model.NotFound, "no such image")
	}
	return recoveredDigest, nil
}

// recovered returns the controller on m2 of a swarm that has restored the image of its service on m1. It has no target.
func recovered(t *testing.T, m1 api.NodeStatus_State, image, previous string) *volumebackups.Controller {
	t.Helper()
	first, second := fixture.SkepNode("m1", api.NodeRole_MANAGER, "1.3.0", "23"), fixture.SkepNode("m2", api.NodeRole_MANAGER, "1.3.0", "23")
	first.Status, second.Status = &api.NodeStatus{State: m1}, &api.NodeStatus{State: api.NodeStatus_READY}
	for _, n := range []*api.Node{first, second} {
		n.Description.Engine.Labels[imagespec.ImagesLabel] = "true"
	}
	web := &api.Service{Id: "web", Spec: fixture.ShopService("web", image, 1), PreviousSpec: fixture.ShopService("web", previous, 1)}
	state := fixture.NewState(t, fixture.Cluster(), first, second, web)
	r := &skepv1.Recovery{
		Target: "nas", StartedAt: timestamppb.Now(),
		Images: []*skepv1.RecoveryImage{{Name: "web:latest", Digest: recoveredDigest, Snapshot: "abc", Restored: true}},
	}
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		return errors.Join(recoveries.Put(tx, rand.Reader, r), imagecopies.Keep(tx, rand.Reader, recoveredDigest, "web:latest", "m1"),
			imagecopies.Keep(tx, rand.Reader, "sha256:1", "web:latest", "lost"))
	}); err != nil {
		t.Fatal(err)
	}
	return volumebackups.New(volumebackups.Config{
		State: state, NodeID: "m2", Images: imageOn("m1"), Random: rand.Reader, Clock: time.Now, Log: slog.New(slog.DiscardHandler),
	})
}

// TestImageOfLostManagerIsDueAgain: repeating the command did not load an image whose only node was lost.
func TestImageOfLostManagerIsDueAgain(t *testing.T) {
	for _, image := range []string{"web:latest", "web:latest@" + recoveredDigest} {
		for m1, want := range map[api.NodeStatus_State]bool{api.NodeStatus_READY: false, api.NodeStatus_DOWN: true} {
			report, err := recovered(t, m1, image, image).ContinueRecovery(t.Context(), &skepv1.ContinueRecoveryRequest{Retry: true})
			if err != nil || recoveries.IsDue(report.GetRecovery().GetImages()[0]) != want {
				t.Errorf("%s, with m1 %s: %v, %v", image, m1, report, err)
			}
		}
	}
}

func TestEarlierImageDoesNotFailRecovery(t *testing.T) {
	c := recovered(t, api.NodeStatus_READY, "web:latest@"+recoveredDigest, "web:latest@sha256:1")
	for _, wantActivities := range []int{1, 0} {
		report, err := c.ContinueRecovery(t.Context(), new(skepv1.ContinueRecoveryRequest))
		hasStep := strings.Contains(strings.Join(report.GetSteps(), "\n"), "an earlier release of image web:latest is not restored")
		if err != nil || len(report.GetActivities()) != wantActivities || hasStep != (wantActivities == 0) {
			t.Errorf("%v, %v", report, err)
		}
	}
}
