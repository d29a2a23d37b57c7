package servicecmd

import (
	"fmt"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// describeVerification returns the lines that say how much of its standby copy a failover has verified.
func describeVerification(v *skepv1.StandbyVerification) (lines []string) {
	if v.GetFiles() > 0 {
		lines = append(lines, fmt.Sprintf("verified the names and sizes of %d of %d files, and %s of %s of their contents",
			v.GetCheckedFiles(), v.GetFiles(), cmdutil.ByteSize(int64(v.GetVerifiedBytes())), cmdutil.ByteSize(int64(v.GetBytes()))))
	}
	switch {
	case v.GetError() != "" && v.GetFiles() > 0:
		lines = append(lines, "warning: a part of the copy is not verified: "+v.GetError())
	case v.GetError() != "":
		lines = append(lines, "warning: the copy is not verified: "+v.GetError())
	}
	for _, file := range v.GetDamaged() {
		lines = append(lines, fmt.Sprintf("warning: %q is damaged", file))
	}
	return lines
}
