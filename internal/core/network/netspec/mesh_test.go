package netspec

import (
	"testing"

	"github.com/skep-dev/skep/internal/core/model"
)

func TestCheckMeshSource(t *testing.T) {
	for value, want := range map[string]model.Kind{"keep": 0, "masquerade": 0, "": model.Invalid, "Keep": model.Invalid, "client": model.Invalid} {
		if err := CheckMeshSource(map[string]string{MeshSourceLabel: value}); (err != nil) != (want != 0) || err != nil && model.KindOf(err) != want {
			t.Errorf("%q: %v", value, err)
		}
	}
	if err := CheckMeshSource(map[string]string{"other": "x"}); err != nil {
		t.Error(err)
	}
}
