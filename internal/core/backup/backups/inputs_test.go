package backups_test

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/store"
)

// TestDeploymentChangesInputs: a release was lost with its server until the next daily backup of the state.
func TestDeploymentChangesInputs(t *testing.T) {
	inputs := func(all bool, image string, replicas uint64) string {
		spec := &api.ServiceSpec{
			Annotations: &api.Annotations{Name: "web"},
			Task:        &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: image}}},
			Mode:        &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: replicas}},
		}
		s := store.Decode(&api.StoreSnapshot{Services: []*api.Service{{Id: "id", Spec: spec}}}, 1)
		return backups.InputsOf(s, &skepv1.BackupTarget{All: all})
	}
	if inputs(true, "web:1", 1) == inputs(true, "web:2", 1) {
		t.Error("a release does not change the inputs")
	}
	if inputs(true, "web:1", 1) != inputs(true, "web:1", 2) {
		t.Error("scaling changes the inputs")
	}
	if inputs(false, "web:1", 1) != inputs(false, "web:2", 1) {
		t.Error("a release changes the inputs of a target without --all")
	}
}
