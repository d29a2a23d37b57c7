package planfmt

import (
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
)

// SinceBackup describes what a restored backup does not reflect, as one line for secrets and one for jobs.
func SinceBackup(since *skepv1.ChangesSinceBackup) (lines []string) {
	if list := since.GetSecrets(); len(list) > 0 {
		lines = append(lines, "secrets changed since the backup: "+changeNames(list)+". The restored data may expect their earlier values")
	}
	if list := since.GetJobs(); len(list) > 0 {
		lines = append(lines, "jobs run since the backup: "+changeNames(list)+". The restored data lacks their changes, such as migrations")
	}
	return lines
}

func changeNames(list []*skepv1.StackChange) string {
	var names []string
	for _, c := range list {
		names = append(names, c.GetName())
	}
	return strings.Join(names, ", ")
}
