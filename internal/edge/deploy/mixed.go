package deploy

import (
	"context"
	"fmt"
	"slices"

	"github.com/skep-dev/skep/internal/core/problemcode"
)

// ExplainMixed adds to the error of a deployment what status reports if the stack is left with two releases.
func (p *Deployment) ExplainMixed(ctx context.Context, err error) error {
	if err == nil || ctx.Err() != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, maxSilence)
	defer cancel()
	overview, _ := p.skep.Overview(ctx) // the deployment's own error says more
	for _, problem := range overview.GetDetails() {
		if problem.GetCode() == problemcode.StackMixedVersions && slices.Contains(problem.GetNames(), p.stack.Name) {
			return fmt.Errorf("%w\n%s", err, problem.GetText())
		}
	}
	return err
}
