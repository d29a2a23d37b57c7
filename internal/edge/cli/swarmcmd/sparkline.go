package swarmcmd

import (
	"strings"

	"github.com/skep-dev/skep/internal/core/status/usagehistory"
)

// sparkline draws a series in at most 20 characters, each with the peak of its part. It is scaled to most or, without it,
// to the highest value. A dot marks missing data, and only zero has the lowest bar.
func sparkline[F usagehistory.Figure](series []F, most float64) string {
	width := min(len(series), 20)
	bars := []rune("▁▂▃▄▅▆▇█")
	if most == 0 {
		most, _ = usagehistory.Peak(series)
	}
	var out strings.Builder
	for i := range width {
		switch peak, _ := usagehistory.Peak(series[i*len(series)/width : (i+1)*len(series)/width]); {
		case peak < 0:
			out.WriteRune('·')
		case peak == 0:
			out.WriteRune(bars[0])
		default:
			out.WriteRune(bars[min(1+max(int(peak/most*float64(len(bars)-1)), 0), len(bars)-1)])
		}
	}
	return out.String()
}
