package deployments

import (
	"encoding/json"

	"github.com/skep-dev/skep/internal/core/warning"
)

// Reason says why a valid deployment has not begun.
type Reason string

// The values of Reason.
const (
	NeedsConsent     Reason = "needs-consent"
	ImageUnavailable Reason = "image-unavailable"
	JobRunning       Reason = "job-running"
)

// Result is the output of `skep deploy --json`.
type Result struct {
	// Changed is set if the deployment has passed all checks, and has begun to apply the files.
	Changed bool `json:"changed"`
	// Error is set if the deployment has failed, and Reason if it may succeed later without a change of the files.
	Error  string `json:"error,omitempty"`
	Reason Reason `json:"reason,omitempty"`
	// Transient is set if the cause was the connection to the swarm, and not a verdict.
	Transient bool `json:"transient,omitempty"`
	// Rollouts are those that the command has awaited, and Services the IDs of the services, by their keys in the files.
	Rollouts map[string]json.RawMessage `json:"rollouts,omitempty"`
	Services map[string]string          `json:"services"`
	Stack    string                     `json:"stack"`
	// Warnings are the warnings and notes, as written to standard error. WarningDetails has the same with their codes.
	Warnings       []string          `json:"warnings,omitempty"`
	WarningDetails []warning.Warning `json:"warning_details,omitempty"`

	// Submitted marks the preliminary result that a git job gets once the leader has the deployment.
	Submitted bool `json:"submitted,omitempty"`
	// Output is the end of the log of a git job's deployment that has failed.
	Output string `json:"output,omitempty"`
	// Plan is the skepv1.StackPlan that a git job has asked for.
	Plan json.RawMessage `json:"plan,omitempty"`
}
