package upgrade

import (
	"strings"
	"testing"
)

// historyScenario checks that the usage history begins with the upgrade, also for tasks that were already running.
func historyScenario(_ *testing.T, s *servers) scenario {
	halfway := func(t *testing.T) {
		out, err := s.Skep(t, "m1", "audit", "ls", "ledger", "--since", "1h")
		if err == nil || !strings.Contains(out+err.Error(), "upgrade") {
			t.Errorf("an older manager cannot select records, but the command has printed: %s: %v", out, err)
		}
	}
	upgraded := func(t *testing.T) {
		s.shells["m1"].Await(t, `history=$(skep top ledger_db --since 1h); `+
			`grep 'ledger_db\.1 .*iB' <<<"$history" && [[ $history != *"Without statistics"* ]]`)
	}
	return scenario{name: "usage history", halfway: halfway, upgraded: upgraded}
}
