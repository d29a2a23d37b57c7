package upgrade

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// oldStandby has two services on w1. The standby of "unverified" is on m2, and is last written by the old program. That of
// "verified" is on m1, which is upgraded first.
type oldStandby struct{ u *upgrade }

var standbyTime = regexp.MustCompile(`standby\s+copy\s+on\s+node\s+\w+\s+from\s+(\S+);`)

func newOldStandby(t *testing.T, u *upgrade) oldStandby {
	t.Helper()
	s := oldStandby{u}
	for service, other := range map[string]string{"unverified": "m1", "verified": "m2"} {
		u.CreateService(t, "m1", service, strings.Fields("--mount source="+service+",target=/data --constraint node.role==worker"))
		u.ExecInTask(t, "m1", service, "sh", "-c", "echo entry >/data/file")
		u.Docker(t, "m1", strings.Fields("service update -d --no-resolve-image --label-add skep.standby=5s --constraint-rm node.role==worker "+
			"--constraint-add node.hostname!=m3 --constraint-add node.hostname!="+other+" "+service)...)
	}
	wantRounds(t, u, "unverified", "verified")
	return s
}

// wantRounds waits until services have a standby copy that is newer than the call.
func wantRounds(t *testing.T, u *upgrade, services ...string) {
	t.Helper()
	since := time.Now()
	for _, service := range services {
		harness.Eventually(t, time.Minute, service+" has a new standby copy", func() error {
			out, err := u.Skep(t, "m1", "explain", service)
			if found := standbyTime.FindStringSubmatch(out); found != nil {
				if at, _ := time.Parse(time.RFC3339, found[1]); at.After(since) {
					return nil
				}
			}
			return harness.Unexpected(out, err)
		})
	}
}

// mixed checks that rounds continue between old and new nodes.
func (s oldStandby) mixed(t *testing.T) {
	wantRounds(t, s.u, "unverified", "verified")
	// Rounds do not resume while a standalone container mounts the volume, so m2 keeps the seal of the old program.
	s.u.Docker(t, "w1", "create", "-v", "unverified:/data", testimage.V1)
}

// upgraded kills w1, and leaves it down.
func (s oldStandby) upgraded(t *testing.T) {
	s.u.Dev(t, "kill", "w1", "--containers")
	s.u.WantProblem(t, "m1", time.Minute, "--node-is-off")
	for service, want := range map[string]string{
		"unverified": "warning: the copy is not verified: the copy was made by a version of Skep before 1.1.0",
		"verified":   "2 of 2 files, and 6B of 6B",
	} {
		s.u.wantSkep("m1", "volume failover "+service+" --node-is-off", want)
		if got := s.u.ExecInTask(t, "m1", service, "cat", "/data/file"); strings.TrimSpace(got) != "entry" {
			t.Errorf("volume %s has %q", service, got)
		}
	}
}

// wantNoProblem waits until status reports nothing but the standby that oldStandby keeps from being updated.
func wantNoProblem(t *testing.T, s *harness.Swarm) {
	t.Helper()
	status := func() (string, error) { return s.Skep(t, "m1", "--json", "status") }
	wantOnlyProblems(t, status, "also mounts volume unverified")
}

// wantOnlyProblems waits until each problem in the JSON that readStatus returns contains one of some texts.
func wantOnlyProblems(t *testing.T, readStatus func() (string, error), allowed ...string) {
	t.Helper()
	harness.Eventually(t, time.Minute, "status reports no problem", func() error {
		out, err := readStatus()
		var status struct{ Problems []string }
		if err != nil || json.Unmarshal([]byte(out), &status) != nil {
			return harness.Unexpected(out, err)
		}
		for _, text := range status.Problems {
			if !slices.ContainsFunc(allowed, func(part string) bool { return strings.Contains(text, part) }) {
				return harness.Unexpected(text, nil)
			}
		}
		return nil
	})
}
