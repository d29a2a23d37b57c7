package stacks

import (
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

func TestOnlyOwnVolumesAreDeleted(t *testing.T) {
	createdBy := func(stack string) *skepv1.NodeVolume {
		return &skepv1.NodeVolume{Driver: "local", Labels: map[string]string{stackname.Label: stack}}
	}
	declared := func(name string) volumes.OfStack {
		return volumes.OfStack{Name: name, IsMounted: true, IsDeclared: true}
	}
	const unproven = "nothing shows that the stack has created it"
	for name, c := range map[string]struct {
		volume volumes.OfStack
		onNode *skepv1.NodeVolume
		want   string
	}{
		"created":                    {declared("shop_data"), createdBy("shop"), ""},
		"created, with a name":       {declared("data"), createdBy("shop"), ""},
		"created by a removed stack": {volumes.OfStack{Name: "shop_data"}, createdBy("shop"), ""},
		"restored without labels":    {declared("shop_data"), createdBy(""), ""},
		"older than the stack":       {declared("data"), createdBy(""), unproven},
		"only a similar name":        {volumes.OfStack{Name: "shop_data"}, createdBy(""), unproven},
		"created, and then external": {volumes.OfStack{Name: "shop_data", IsMounted: true}, createdBy("shop"), "it is external"},
		"created by a longer stack":  {declared("shop_eu_data"), createdBy("shop_eu"), "another stack has created it"},
		"of a driver":                {declared("shop_data"), &skepv1.NodeVolume{Driver: "nas"}, "it belongs to the driver nas"},
	} {
		if got := whyKept(c.volume, []*skepv1.NodeVolume{c.onNode}, "shop"); got != c.want {
			t.Errorf("%s: kept because %q, want %q", name, got, c.want)
		}
	}
}
