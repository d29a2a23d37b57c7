package gitjob

import (
	"os/exec"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
)

func TestOnlyAFinalResultIsASuccess(t *testing.T) {
	const submitted = `echo '{"changed": true, "submitted": true}'; `
	for script, want := range map[string]skepv1.GitStatus_State{
		submitted + `echo '{"changed": true}'`:                                    skepv1.GitStatus_DEPLOYED,
		submitted + `echo '{"changed": true, "error": "x"}'; exit 1`:              skepv1.GitStatus_FAILED,
		submitted + `echo '{"changed": true}'; exit 1`:                            skepv1.GitStatus_RETRYING,
		submitted + `exit 0`:                                                      skepv1.GitStatus_RETRYING,
		`echo usage`:                                                              skepv1.GitStatus_RETRYING,
		`echo '{"error": "not YAML"}'; exit 1`:                                    skepv1.GitStatus_RETRYING,
		`echo '{"changed": true, "error": "x", "reason": "job-running"}'; exit 1`: skepv1.GitStatus_WAITING,
	} {
		if got := judge(runChild(exec.Command("sh", "-c", script), nil)); got != want {
			t.Errorf("%s: got %s, want %s", script, got, want)
		}
	}
}
