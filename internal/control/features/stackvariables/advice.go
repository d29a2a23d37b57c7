package stackvariables

import (
	"context"

	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// SeesAdvice reports whether the caller gets stored messages after variables.Reveal. A task does not, because the job
// of a branch reports what it reads to viewers.
func SeesAdvice(ctx context.Context, s *store.Snapshot) bool {
	who := wire.PrincipalOf(ctx)
	access, err := users.AccessOf(s, who)
	return err == nil && access.Role.Includes(users.Operator) && who.GetTask() == ""
}
