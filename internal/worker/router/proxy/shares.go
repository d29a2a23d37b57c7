package proxy

import (
	"maps"
	"math/bits"
	"slices"
)

// share is the tasks of a service that have the same weight.
type share struct {
	tasks []*task
	// end is the sum of the weights of these tasks and of those in earlier shares.
	end uint64
}

// newShares returns the shares of tasks that are keyed by weight, or nil if all have the same weight.
func newShares(byWeight map[uint32][]*task) []share {
	if len(byWeight) < 2 {
		return nil
	}
	var shares []share
	var end uint64
	for _, weight := range slices.Sorted(maps.Keys(byWeight)) {
		end += uint64(weight) * uint64(len(byWeight[weight]))
		shares = append(shares, share{byWeight[weight], end})
	}
	return shares
}

// shareOf returns the tasks among which the nth request is balanced. Multiples of the golden ratio spread evenly over
// the shares, so the proportions hold after a few requests already and do not depend on the load.
func shareOf(shares []share, n uint64) []*task {
	const golden = 0x9E3779B97F4A7C15 // its fractional part, times 2^64
	point, _ := bits.Mul64(n*golden, shares[len(shares)-1].end)
	return shares[slices.IndexFunc(shares, func(s share) bool { return point < s.end })].tasks
}
