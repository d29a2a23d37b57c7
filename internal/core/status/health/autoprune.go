package health

import (
	"strings"

	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

const autoPruneOn = "skep disk auto-prune on"

// autoPruneAdvice returns the end of the problem of a node that is low on space, if auto-prune is off and would
// free some.
func (e *evaluation) autoPruneAdvice(l nodespec.Lack) string {
	wouldFree := l.Name == nodespec.LacksSpace && strings.Contains(l.Text, imagecopies.UnusedPulled)
	if !wouldFree {
		return ""
	}
	if on, _ := imagecopies.AutoPrune(e.State); on {
		return ""
	}
	return ". With `" + autoPruneOn + "`, nodes remove unneeded pulled images by themselves"
}
