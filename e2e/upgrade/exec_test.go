package upgrade

import "testing"

// execScenario pipes data through a task whose shim is still that of the previous release.
func execScenario(_ *testing.T, s *servers) scenario {
	upgraded := func(t *testing.T) {
		s.shells["m1"].Run(t, `test "$(head -c 5000000 /dev/zero | skep exec -i ledger_db cat | wc -c)" = 5000000`)
		s.shells["m1"].Run(t, `for n in $(seq 30); do test "$(echo $n | timeout 60 skep exec -i ledger_db cat)" = $n || exit; done`)
	}
	return scenario{name: "exec", upgraded: upgraded}
}
