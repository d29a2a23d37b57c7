package store_test

import (
	"cmp"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skep-dev/skep/internal/core/store"
)

func TestSortBy(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		got := rapid.SliceOf(rapid.Int()).Draw(t, "list")
		want := slices.Sorted(slices.Values(got))
		store.SortBy(got, func(n int) int { return n }, cmp.Compare)
		if !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}
