package deployments_test

import (
	"bytes"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
)

// TestLogReachesEveryLeader has a client send its log in parts, to leaders that change and to which parts are repeated.
func TestLogReachesEveryLeader(t *testing.T) {
	const part = deployments.LogPartBytes
	rapid.Check(t, func(t *rapid.T) {
		var whole []byte
		client, leader := new(skepv1.DeploymentLogFile), new(skepv1.DeploymentLogFile)
		send := func(from uint64) {
			at, data := deployments.LogFrom(client, from, part/2)
			deployments.AppendLog(leader, at, data)
		}
		for i := range rapid.IntRange(0, 8).Draw(t, "steps") {
			data := bytes.Repeat([]byte{'a' + byte(i)}, rapid.SampledFrom([]int{0, 1, part / 3, part}).Draw(t, "size"))
			deployments.AppendLog(client, client.GetSize(), data)
			whole = append(whole, data...)
			from := leader.GetSize() / uint64(rapid.IntRange(1, 2).Draw(t, "repetition"))
			if rapid.IntRange(0, 3).Draw(t, "leader") == 0 {
				leader = new(skepv1.DeploymentLogFile)
			}
			send(from)
		}
		for leader.GetSize() < client.GetSize() {
			send(leader.GetSize())
		}
		got := deployments.LogText(leader, 0)
		if len(whole) <= 2*part && got != string(whole) {
			t.Fatalf("the leader has %d of %d bytes", len(got), len(whole))
		}
		if len(whole) > 2*part {
			head, rest, _ := strings.Cut(got, "\n[")
			if _, tail, _ := strings.Cut(rest, "omitted]\n"); head != string(whole[:part]) || tail != string(whole[len(whole)-part:]) {
				t.Fatalf("of %d bytes, the leader has the first %d and the last %d", len(whole), len(head), len(tail))
			}
		}
	})
}
