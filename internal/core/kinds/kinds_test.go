package kinds

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/core/model"
)

// kindsInSource returns the kinds of Skep's resources that the product code names in a constant or a declaration.
func kindsInSource(t *testing.T) (kinds []string) {
	t.Helper()
	declaration := regexp.MustCompile(`Kind(?: +=|:) +"(skep\.[a-z-]+)"`)
	err := filepath.WalkDir("../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		for _, match := range declaration.FindAllSubmatch(source, -1) {
			kinds = append(kinds, string(match[1]))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return slices.Compact(slices.Sorted(slices.Values(kinds)))
}

func TestEveryKindIsDeclared(t *testing.T) {
	var stored, declared []string
	for table := range model.TableCount {
		stored = append(stored, model.Table(table).String())
	}
	stored = append(stored, kindsInSource(t)...)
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
