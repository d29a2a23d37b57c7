package gitsource_test

import (
	"crypto/rand"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestLeftBeforeUpgrade has a service that only a note of 1.1 names.
func TestLeftBeforeUpgrade(t *testing.T) {
	service := func(name string) *api.Service {
		return &api.Service{Id: name, Spec: &api.ServiceSpec{
			Annotations: &api.Annotations{Name: "shop_" + name, Labels: map[string]string{stackname.Label: "shop"}},
		}}
	}
	r := &skepv1.GitRecord{Source: &skepv1.GitSource{Stack: "shop"}, Status: &skepv1.GitStatus{
		State:    skepv1.GitStatus_DEPLOYED,
		Warnings: warning.ToProto(warning.List(warning.ServiceLeft, "note: service shop_old is not in the files, and keeps running")),
	}}
	s, err := fixture.NewState(t, service("old"), service("web")).Update(t.Context(), func(tx *store.Tx) error {
		return tx.RaiseLevel(rand.Reader, feature.LevelNewest, "")
	})
	if err != nil {
		t.Fatal(err)
	}
	gitsource.MigrateLeft(s, r)
	r.Status = new(skepv1.GitStatus)
	if left := gitsource.Left(s, r); len(left) != 1 || left[0].GetId() != "old" || left[0].GetWasRemoved() {
		t.Errorf("the services that have left are %v", left)
	}
	if gitsource.DismissLeft(s, r); len(gitsource.Left(s, r)) > 0 {
		t.Error("a dismissed service is listed")
	}
}
