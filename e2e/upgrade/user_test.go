package upgrade

import "testing"

// userScenario checks that the key of a user keeps working, and stays limited to the user's stack.
func userScenario(t *testing.T, s *servers) scenario {
	s.shells["m1"].Run(t, "skep user add ann --role viewer --stack ledger --manager 10.114.0.12 -o - | "+
		"ssh 203.0.113.14 'cat >/root/ann'")
	// The worker w1 stands for the user's machine, so its client is upgraded with it.
	hasAccess := func(t *testing.T) {
		s.shells["w1"].Await(t, `services=$(skep --host /root/ann ls); [[ $services == *ledger_db* && $services != *web* ]]`)
	}
	hasAccess(t)
	return scenario{name: "user", halfway: hasAccess, upgraded: hasAccess}
}
