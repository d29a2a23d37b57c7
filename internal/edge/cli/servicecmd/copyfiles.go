package servicecmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// confirmCopy asks whether to copy the files of a project, and fails unless the user agrees.
func confirmCopy(a *cmdutil.App, conversions []string) error {
	yes, err := a.Ask(fmt.Sprintf(`The compose file mounts paths that the nodes do not have. Skep can provide them:

  %s

Data that is elsewhere on a server is not found: a new volume or directory starts without it.
Copy the files, now and at later deployments of this stack?`, strings.Join(conversions, "\n  ")))
	if err == nil && !yes {
		return errors.New("nothing was changed: answer y or give --copy-files, or keep the bind mounts with --copy-files=false")
	}
	return err
}
