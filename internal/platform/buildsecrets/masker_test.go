package buildsecrets

import (
	"slices"
	"strings"
	"testing"
)

func TestSecretsAreMaskedAcrossWrites(t *testing.T) {
	values := Values{"short": []byte("honey"), "long": []byte("honeycomb\n"), "file": []byte("{\r\n  pin=1234\r\n}")}
	const output = "+ login honeycomb\n{ pin=1234 }\nhoney"
	for size := 1; size <= len(output); size++ {
		var got strings.Builder
		m := NewMasker(&got, values, strings.NewReplacer("login", "LOGIN").Replace)
		for piece := range slices.Chunk([]byte(output), size) {
			m.Write(piece)
		}
		if err := m.Flush(); err != nil || got.String() != "+ LOGIN ***\n{ *** }\n***" {
			t.Errorf("in pieces of %d: %q, %v", size, &got, err)
		}
	}
}
