package checks

import (
	"context"
	"os/exec"
	"time"

	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/platform/restic"
)

// resticCheck checks the version of restic, if it is installed. Most nodes need none.
func (s System) resticCheck() Check {
	return Check{
		Name: backups.LacksRestic, Minor: true, Reported: true, Fresh: 10 * time.Minute, Seen: s.describeRestic,
		Lost: "volumes cannot be backed up", Remedy: "download it from https://restic.net to /usr/local/bin",
		Probe: func(ctx context.Context) (err error) {
			if path, _ := exec.LookPath("restic"); path != "" {
				_, err = restic.Version(ctx)
			}
			return err
		},
	}
}

// describeRestic says whether the host can back up volumes.
func (s System) describeRestic() string {
	if path, err := exec.LookPath("restic"); err == nil {
		return path + ", for backups of volumes"
	}
	return "not installed; to back up volumes, " + s.install("restic")
}
