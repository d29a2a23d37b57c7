package upgrade

import "testing"

// historyScenario checks that the usage history begins with the upgrade, also for tasks that were already running.
func historyScenario(_ *testing.T, s *servers) scenario {
	upgraded := func(t *testing.T) {
		s.shells["m1"].Await(t, `history=$(skep top ledger_db --since 1h); `+
			`grep 'ledger_db\.1 .*iB' <<<"$history" && [[ $history != *"Without statistics"* ]]`)
	}
	return scenario{name: "usage history", upgraded: upgraded}
}
