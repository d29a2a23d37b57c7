package load

import (
	"math/bits"

	"github.com/skep-dev/skep/internal/worker/usagelog"
)

// figure is a 16-bit floating-point number with a 5-bit binary exponent and an 11-bit mantissa. Its relative error is
// at most 0.05% and its maximum about 4·10¹².
type figure uint16

// unknown marks a value that was not measured.
const unknown figure = 1<<16 - 1

const mantissa = 11

// newFigure returns the nearest figure.
func newFigure(n uint64) figure {
	shift := max(bits.Len64(n)-mantissa, 0)
	if shift > 0 {
		n = (n>>(shift-1) + 1) >> 1
		if n>>mantissa > 0 { // rounded up to the next power of two
			n, shift = n>>1, shift+1
		}
	}
	if shift > 31 || shift == 31 && n == 1<<mantissa-1 {
		return unknown - 1
	}
	return figure(shift<<mantissa | int(n))
}

// value returns the number that a figure stands for.
func (f figure) value() uint64 { return uint64(f&(1<<mantissa-1)) << (f >> mantissa) }

// Units of figures, chosen so that each metric fits the range.
const (
	cpuUnit    = 1000              // units per CPU
	memoryUnit = usagelog.PageSize // bytes per unit
)

// sample is the resource usage of one interval: average rates, and the memory in use at its end.
type sample struct {
	cpu    figure // thousandths of a CPU
	memory figure // pages
	// received and sent are bytes a second.
	received, sent figure
}

func unknownSample() sample { return sample{unknown, unknown, unknown, unknown} }
