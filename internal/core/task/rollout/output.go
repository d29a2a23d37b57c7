package rollout

import (
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/reason"
)

// WithoutOutput returns a rollout, which may be nil, with causes that do not quote the output of a container.
func WithoutOutput(r *skepv1.Rollout) *skepv1.Rollout {
	if r.GetCause() == nil && r.GetTrigger() == nil {
		return r
	}
	r = proto.CloneOf(r)
	for _, c := range []*skepv1.RolloutCause{r.GetCause(), r.GetTrigger()} {
		if c != nil {
			c.Error, c.Detail, c.Output = reason.WithoutOutput(c.GetError(), c.GetOutput()), reason.WithoutOutput(c.GetDetail(), c.GetOutput()), ""
		}
	}
	return r
}
