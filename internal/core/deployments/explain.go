package deployments

import (
	"cmp"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
)

// Explain returns the text of the error with which a client reports a deployment that has not succeeded.
func Explain(d *skepv1.DeploymentSummary) string {
	text := cmp.Or(d.GetError(), "the deployment has ended as "+StateText(d))
	if broken := BrokenText(d); broken != "" {
		text = broken + ". Cause: " + text
	}
	return strings.TrimSpace(text + "\n" + RollbackText(d))
}
