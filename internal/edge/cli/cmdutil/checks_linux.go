package cmdutil

import "github.com/skep-dev/skep/internal/platform/checks"

// Checks returns the preflight checks for a node with a data root.
type Checks func(s checks.System, dataRoot string) []checks.Check
