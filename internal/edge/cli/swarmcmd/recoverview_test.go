package swarmcmd

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// TestRecoveryWarnings checks that the warnings reach a user who redirects the output or asks for JSON.
func TestRecoveryWarnings(t *testing.T) {
	plan := &skepv1.RecoveryPlan{
		WrittenAt: timestamppb.Now(), LeavesSwarm: true, Warnings: []string{"the disk is too small"},
		Recovery: &skepv1.Recovery{Places: []*skepv1.RecoveryPlace{{Name: "db", Error: "its backup is unreadable"}}},
	}
	for _, asJSON := range []bool{false, true} {
		var stdout, stderr strings.Builder
		a := &cmdutil.App{Env: cmdutil.Env{Out: &stdout, Err: &stderr}, JSON: asJSON}
		if err := printPlan(a, plan); err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{"may be alive", "replaces the empty one", "the disk is too small", "its backup is unreadable"} {
			if !strings.Contains(stderr.String(), want) {
				t.Errorf("JSON %t: standard error lacks %q: %q", asJSON, want, stderr.String())
			}
		}
		if hasTable := strings.Contains(stdout.String(), "BACKUP SIZE"); hasTable == asJSON {
			t.Errorf("JSON %t: standard output is %q", asJSON, stdout.String())
		}
	}
}

// TestRecoveryFailsWhileServiceWaits: a service without any backup counted as recovered, although it was down.
func TestRecoveryFailsWhileServiceWaits(t *testing.T) {
	report := &skepv1.RecoveryReport{Services: []*skepv1.RecoveredService{
		{Name: "web", State: skepv1.RecoveredService_RUNNING},
		{Name: "job", State: skepv1.RecoveredService_IDLE},
		{Name: "cache", State: skepv1.RecoveredService_WITHOUT_BACKUP},
	}}
	if err := recoveryOutcome(report); err == nil || !strings.Contains(err.Error(), "without cache:") {
		t.Errorf("the outcome is %v", err)
	}
}
