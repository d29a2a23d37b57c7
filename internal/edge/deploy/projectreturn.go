package deploy

import (
	"context"
	"fmt"
	"slices"

	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/projectfiles"
)

// copiedBeforeRemoval reports whether the volumes of a removed stack show that it copied its files. It fails if the data
// could be in a volume or in a directory of a node.
func (p *Deployment) copiedBeforeRemoval(ctx context.Context, state *projectfiles.State, found hostPaths) (bool, error) {
	hasRelative := slices.ContainsFunc(p.stack.Binds, func(b compose.Bind) bool { return b.Relative })
	if len(state.Services) > 0 || !hasRelative || p.o.NoCopyFiles {
		return false, nil
	}
	if err := p.readVolumes(ctx, state); err != nil {
		return false, err
	}
	copied, doubt := false, error(nil)
	for _, b := range p.stack.Binds {
		volume, wasBound := state.VolumeFor(p.stack, b), slices.Contains(found.used, b.Source)
		isRecorded := state.Records[volume] != nil // otherwise it may have been a named volume
		isAbsent := !state.OnNode[b.Source] && len(found.unanswered) == 0
		switch {
		case volume == "":
		case isAbsent, isRecorded && !wasBound:
			copied = true
		case wasBound && !isRecorded:
			p.warn(warning.Volume, fmt.Sprintf("warning: the volume %s may have data of %s. To use it, run `skep rm %s`, and deploy with "+
				"--copy-files", volume, projectfiles.Shown(b.Path), p.stack.Name))
		default:
			doubt = fmt.Errorf("the data of %s may be in the volume %s, or in %s on a node, and nothing was changed: "+
				"add --copy-files to use the volume, or --copy-files=false to use the directory", projectfiles.Shown(b.Path), volume, b.Source)
		}
	}
	if copied {
		return true, nil
	}
	return false, doubt
}
