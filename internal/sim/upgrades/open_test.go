package upgrades

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/node/recovery"
	"github.com/skep-dev/skep/internal/platform/audit"
)

// TestOpen reads the keys, the audit log, the raft log and the backup of each release, without starting a manager.
func TestOpen(t *testing.T) {
	eachRelease(t, func(t *testing.T, r release) {
		root := r.dataRoot(t)
		state := storedState(t, root)
		r.wantGolden(t, "objects.txt", slices.Concat(listKeys(t, root, state), listAuditLog(t, root), listObjects(state)))

		info, saved := parseBackup(t, r.backup(t))
		wantLines(t, "the backup differs from the raft log", listObjects(state), listObjects(saved))
		if info.ClusterID != state.Cluster().GetId() {
			t.Errorf("the backup is of swarm %s, want %s", info.ClusterID, state.Cluster().GetId())
		}
	})
}

// listKeys describes the node that the certificate and the key belong to.
func listKeys(t *testing.T, dataRoot string, state *store.Snapshot) []string {
	t.Helper()
	facts, err := recovery.Examine(dataRoot, "")
	check(t, err)
	if len(facts.Damage) > 0 || !facts.InSwarm || facts.ClusterID != state.Cluster().GetId() {
		t.Errorf("the files are not those of a member of the swarm: %+v", facts)
	}
	node := state.Get(model.Nodes, facts.NodeID)
	return []string{fmt.Sprintf("certificate of %s manager=%t", nameOf(node), facts.Manager)}
}

// listAuditLog verifies the chain of records, and counts them by call.
func listAuditLog(t *testing.T, dataRoot string) []string {
	t.Helper()
	dir := filepath.Join(dataRoot, "audit")
	report, err := audit.Verify(dir, nil)
	check(t, err)
	records, err := audit.Read(dir, report.Records)
	check(t, err)
	counts := map[string]int{}
	for _, record := range records {
		counts[record.What+" "+record.Outcome]++
	}
	var lines []string
	for call, count := range counts {
		lines = append(lines, fmt.Sprintf("audit %s: %d", call, count))
	}
	slices.Sort(lines)
	return lines
}
