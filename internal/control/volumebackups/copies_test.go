package volumebackups

import (
	"testing"

	"github.com/skep-dev/skep/internal/core/model"
)

func FuzzDecodeSpecs(f *testing.F) {
	f.Add([]byte("\x0a\x03\x0a\x01a"))
	f.Add([]byte("\xff"))
	f.Fuzz(func(t *testing.T, data []byte) {
		specs, err := decodeSpecs("s", [][]byte{data})
		if err == nil && len(specs) != 1 || err != nil && model.KindOf(err) != model.Invalid {
			t.Errorf("got %v, %v", specs, err)
		}
	})
}
