package upgrades

import (
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/migrate"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/status/notify"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/node/address"
)

// TestStart starts a manager on the files of each release, as an upgrade does. It migrates the state.
func TestStart(t *testing.T) {
	eachRelease(t, func(t *testing.T, r release) {
		info, saved := parseBackup(t, r.backup(t))
		want := listSettings(migrateAll(t, saved, info.CreatedAt))
		root := r.dataRoot(t)
		addresses, _, err := address.Load(filepath.Join(root, "swarm"))
		check(t, err)
		ip, _, err := net.SplitHostPort(addresses.AdvertiseAddr)
		check(t, err)
		// This runs in real time, because the node listens on a real socket for its git job.
		m := startManager(t, root, ip, info.CreatedAt)
		m.awaitLeader(t)
		wantLines(t, "the upgraded swarm", want, listSettings(m.state(t)))
	})
}

// TestRestore restores the backup of each release, which migrates it. Settings that a user turns off afterwards stay off
// when the next backup is restored.
func TestRestore(t *testing.T) {
	eachRelease(t, func(t *testing.T, r release) {
		info, saved := parseBackup(t, r.backup(t))
		want := listSettings(migrateAll(t, saved, info.CreatedAt))
		atTime(t, info.CreatedAt, func(t *testing.T) {
			first := restoreManager(t, r.backup(t))
			restored := first.state(t)
			wantLines(t, "the restored swarm", want, listSettings(restored))

			turnOff(t, first, restored)
			chosen := listSettings(first.state(t))
			if !slices.Contains(chosen, "volumes protect=false") {
				t.Fatalf("the settings are not off: %q", chosen)
			}
			backup := first.backup(t)
			first.stop()
			second := restoreManager(t, backup)
			wantLines(t, "the swarm after a second restore", chosen, listSettings(second.state(t)))
		})
	})
}

// turnOff turns off settings that the migrations turn on.
func turnOff(t *testing.T, m *manager, s *store.Snapshot) {
	t.Helper()
	_, err := m.SetVolumeProtection(t.Context(), &skepv1.SetVolumeProtectionRequest{On: false})
	check(t, err)
	_, err = m.SetAutoPrune(t.Context(), &skepv1.AutoPrune{On: false})
	check(t, err)
	for _, r := range gitsource.Records().List(s, "") {
		_, err = m.ControlGit(t.Context(), &skepv1.ControlGitRequest{Stack: r.GetSource().GetStack(), Hold: skepv1.ControlGitRequest_HOLD_OFF})
		check(t, err)
	}
}

// stableLines begin the lines of listObjects that do not change when a swarm runs without its nodes.
var stableLines = []string{
	"config ", "secret ", "service ", "record skep.admission ", "record skep.auto-prune ", "record skep.https ", "record skep.level ",
	"record skep.policy ", "record skep.user/", "record skep.variables/",
}

// listSettings returns what users and migrations have stored in a state, without what controllers change.
func listSettings(s *store.Snapshot) []string {
	lines := slices.DeleteFunc(listObjects(s), func(line string) bool {
		return !slices.ContainsFunc(stableLines, func(prefix string) bool { return strings.HasPrefix(line, prefix) })
	})
	lines = append(lines, fmt.Sprintf("migrations pending=%t", migrate.Pending(s)))
	lines = append(lines, fmt.Sprintf("volumes protect=%t", volumes.Settings(s).GetProtect()))
	for _, r := range gitsource.Records().List(s, "") {
		lines = append(lines, fmt.Sprintf("git hold=%t rolls_back=%t protect=%t", r.GetHold(), r.GetRollsBack(), r.GetProtect()))
	}
	for _, r := range notify.Records().List(s, "") {
		lines = append(lines, "notify "+format(r.GetTarget()))
	}
	return lines
}
