package affinity

import (
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// A label binds only services of its own stack, although the name of another stack's service may fit.
func TestPartnersAreOfTheSameStack(t *testing.T) {
	tx := store.Begin(store.Empty(), 1, time.Time{})
	for name, labels := range map[string]map[string]string{
		"shop_web":    {stackname.Label: "shop", workload.ApartLabel: "DB, eu_web"},
		"shop_db":     {stackname.Label: "shop"},
		"shop_eu_web": {stackname.Label: "shop_eu"},
		"loose":       {workload.ApartLabel: "shop_db"},
	} {
		if err := tx.Create(&api.Service{Id: name, Spec: &api.ServiceSpec{Annotations: &api.Annotations{Name: name, Labels: labels}}}); err != nil {
			t.Fatal(err)
		}
	}
	rules := Of(tx.Snapshot())
	if got, want := rules["shop_db"].Apart, []Partner{{ID: "shop_web", Name: "shop_web"}}; !slices.Equal(got, want) {
		t.Errorf("shop_db avoids %v, want %v", got, want)
	}
	if got := rules["shop_eu_web"].Apart; len(got) > 0 {
		t.Errorf("a service of another stack avoids %v", got)
	}
}

func FuzzParseNames(f *testing.F) {
	f.Add("db, cache", "shop")
	f.Fuzz(func(t *testing.T, value, stack string) {
		if names, err := ParseNames(workload.WithLabel, value, stack); err == nil && (len(names) == 0 || !slices.IsSorted(names)) {
			t.Errorf("%q: %q", value, names)
		}
	})
}
