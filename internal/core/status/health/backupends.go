package health

import (
	"fmt"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// endedBackupNotes notes the services whose volumes had a backup schedule, and have none now.
func endedBackupNotes(e *evaluation) (notes []*skepv1.Problem) {
	noted := map[string]bool{}
	for _, ended := range backups.EndedSchedules(e.State) {
		if noted[ended.Service] {
			continue
		}
		noted[ended.Service] = true
		last := "it has no backup"
		if good := ended.Status.GetGood(); good != nil {
			last = fmt.Sprintf("the last backup, of %s, is from %s", volumes.SlotName(ended.Status.GetSlot()),
				good.GetStartedAt().AsTime().Format(time.RFC3339))
		}
		notes = append(notes, &skepv1.Problem{
			Code: problemcode.BackupEnded, Severity: Soon, Kind: OfServices, Names: []string{ended.Service},
			Text: fmt.Sprintf("volume %s of service %s is no longer backed up, and %s: deploy the service with the label %s again. "+
				"If this is intended, run `skep volume dismiss %[2]s`", strings.Join(ended.Volumes, ", "), ended.Service, last, volumespec.BackupLabel),
		})
	}
	return notes
}
