package server_test

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestRecordsOfProjectVolumes(t *testing.T) {
	s := newTeams(t)
	s.setUser("vera", "viewer", "shop", "vera")
	set := func(user, stack, volume string) (*skepv1.SetProjectVolumesResponse, error) {
		return s.skep.SetProjectVolumes(s.as(user), &skepv1.ProjectVolumeList{Stack: stack, Volumes: []*skepv1.ProjectVolume{{Stack: stack, Name: volume}}})
	}
	count := func(user string) int {
		return len(must[*skepv1.ProjectVolumeList](t)(s.skep.ListProjectVolumes(s.as(user), "shop")).GetVolumes())
	}
	refused := func(text string) func(any, error) {
		return func(_ any, err error) {
			if t.Helper(); !strings.Contains(fmt.Sprint(err), text) {
				t.Errorf("the error is %v, want %q", err, text)
			}
		}
	}
	must[*skepv1.SetProjectVolumesResponse](t)(set("anna", "shop", "shop_never-created"))
	must[*skepv1.SetProjectVolumesResponse](t)(set("anna", "shop", "shop_data"))
	if own, foreign := count("anna"), count("bert"); own != 1 || foreign != 0 {
		t.Errorf("the stack's operator sees %d records, and another one %d", own, foreign)
	}
	refused("denied")(s.skep.ListProjectVolumes(s.as("vera"), "shop"))
	refused("does not belong")(set("bert", "blog", "shop_data"))
	for _, user := range []string{"bert", "vera"} {
		refused("denied")(set(user, "shop", "shop_data"))
		refused("denied")(s.skep.ListVolumeFiles(s.as(user), skepclient.VolumePath{Volume: "shop_data"}, skepclient.ListingOptions{}))
	}
	s.update(func(tx *store.Tx) error { return volumes.Forget(tx, rand.Reader, "shop_data") })
	if count("anna") != 0 {
		t.Error("the record outlives its volume")
	}
}
