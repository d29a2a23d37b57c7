package clustervol

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
)

// requested returns a new volume after the leader has decided to create it.
func requested(name string) *api.Volume {
	v := testVolume(name, api.VolumeAccessMode_SINGLE_NODE, api.VolumeAccessMode_NONE)
	v.Id, v.VolumeInfo = "id", nil
	v, _ = Decide(View{Volume: v, HasController: true}, time.Time{}).Changes[0].Object.(*api.Volume)
	return v
}

func TestStorageName(t *testing.T) {
	for name, want := range map[string]string{
		"data": "data-id", "Shop_db.data": "shop-db-data-id", "1st": "v-1st-id", strings.Repeat("x", 60): strings.Repeat("x", 37) + "-id",
	} {
		if got := StorageName(requested(name)); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
	v := requested("shop_data")
	setNote(v, storageNameKey, "")
	if plan := Decide(View{Volume: v, HasController: true}, time.Time{}); len(plan.Changes) > 0 ||
		StorageName(v) != "shop_data-id" {
		t.Errorf("a volume that was requested before an upgrade is named %s, and changes: %v", StorageName(v), plan.Changes)
	}
}

func TestPlaced(t *testing.T) {
	nodes := []*api.Node{testNode("a"), testNode("b"), testNode("c"), testNode("c"), {Id: "without the driver"}}
	nodes[0].Status.State = api.NodeStatus_DOWN
	in := func(zones ...string) (list []*api.Topology) {
		for _, zone := range zones {
			list = append(list, &api.Topology{Segments: map[string]string{"zone": zone}})
		}
		return list
	}
	zones := func(list []*api.Topology) (text string) {
		for _, t := range list {
			text += t.GetSegments()["zone"]
		}
		return text
	}
	for want, wishes := range map[string]*api.TopologyRequirement{
		"requires cab, prefers cb": nil, "requires xab, prefers b": {Requisite: in("x", "a", "b")}, "requires , prefers x": {Preferred: in("x")},
	} {
		v := requested("data")
		v.Spec.AccessibilityRequirements = wishes
		placed := Placed(v, slices.Values(nodes), nodes[2]).GetSpec().GetAccessibilityRequirements()
		if got := fmt.Sprintf("requires %s, prefers %s", zones(placed.GetRequisite()), zones(placed.GetPreferred())); got != want {
			t.Errorf("it %s, want: %s", got, want)
		}
	}
}
