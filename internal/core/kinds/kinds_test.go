package kinds

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
)

// The store refuses a kind that no level lists, so this covers every record that can be stored.
func TestEveryKindIsDeclared(t *testing.T) {
	var stored, declared []string
	for table := range model.TableCount {
		stored = append(stored, model.Table(table).String())
	}
	for _, level := range feature.Levels() {
		stored = append(stored, level.Kinds...)
	}
	for _, k := range All() {
		declared = append(declared, k.Name)
		if k.Owner == 0 || k.Readers == 0 || k.Input == 0 || k.Changes == 0 {
			t.Errorf("the declaration of %s is incomplete: %+v", k.Name, k)
		}
		if k.Owner == Swarm && (k.inScope != nil || k.Changes == Listed) {
			t.Errorf("%s belongs to the swarm, so it is in no team's scope or list of changes", k.Name)
		}
	}
	slices.Sort(stored)
	slices.Sort(declared)
	if diff := cmp.Diff(stored, declared); diff != "" {
		t.Errorf("declare each kind once in All (-stored +declared):\n%s", diff)
	}
}
