package quotas

import (
	"strings"

	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

const (
	// maxRecordBytes bounds the records of one kind that a team has.
	maxRecordBytes = 16 << 20
	// minRecordBytes is what a smaller record counts as, which bounds their number.
	minRecordBytes = 4 << 10
)

// CheckRecords rejects a write after which the owner of a stack has too many records of a kind, whose keys are stacks or
// volumes. No budget counts such records, and an operator of shop can make up the stacks shop_a, shop_b and so on. what
// names the records in the error.
func CheckRecords(s *store.Snapshot, kind, stack, what string) error {
	owners := teams.Of(s)
	tenant := owners.TenantOfStack(stack)
	if tenant == "" {
		return nil
	}
	total := 0
	for r := range s.Whole().Below(kind) {
		if owners.TenantOfStack(strings.TrimPrefix(model.NameOf(r), kind+"/")) == tenant {
			total += max(len(r.GetPayload().GetValue()), minRecordBytes)
		}
	}
	if total > maxRecordBytes {
		return model.Errorf(model.Exhausted, "stack %s: the %s of its team would exceed %d MiB: remove those that it no longer uses",
			stack, what, maxRecordBytes>>20)
	}
	return nil
}
