package netcmd_test

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

// TestNetPolicy compares what the commands about network policies print.
func TestNetPolicy(t *testing.T) {
	f, host := fakeswarm.Start(t)
	s := &clitest.Transcript{Host: host}
	for _, line := range []string{
		"net policy", "net policy close", "net policy close --all shop_default", "net policy close shop_default --plan",
		"net policy close --all", "net policy open shop_default",
		"net policy egress not cloud-credentials", "--json net policy", "explain shop_web shop_db:5432", "explain shop_worker shop_db:5432",
		"--json explain shop_worker shop_db:5432",
	} {
		s.Run(t, "", strings.Fields(line)...)
	}
	s.Compare(t, "testdata/netpolicy.txtar")
	sent := strings.Join(f.Calls, "\n")
	for _, want := range []string{
		`{"close":["shop_default"],"dry_run":true}`, `{"close_all":true}`,
		`{"open":["shop_default"]}`, `{"outward":[{"rule":"not cloud-credentials"}]}`,
	} {
		if !strings.Contains(sent, want) {
			t.Errorf("no request was %s:\n%s", want, sent)
		}
	}
}
