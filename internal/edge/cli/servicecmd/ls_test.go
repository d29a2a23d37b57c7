package servicecmd_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

func TestLsPrintsSummaries(t *testing.T) {
	f, host := fakeswarm.Start(t)
	data, err := proto.Marshal(&skepv1.SummarizeServicesResponse{Services: []*skepv1.ServiceSummary{
		{Id: "a", Name: "s_job", Mode: "replicated-job", Health: "complete", Failed: 1, Image: "job:1"},
		{Id: "b", Name: "s_web", Mode: "replicated", Health: "degraded", Desired: 2, Running: 1, Image: "web:1", Ports: []string{"*:80->80/tcp", "https://s.test"}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	f.Summaries = string(data)
	const want = "ID NAME MODE RUNNING IMAGE PORTS a s_job replicated-job failed job:1 b s_web replicated 1/2 (degraded) web:1 *:80->80/tcp, https://s.test"
	if got := strings.Join(strings.Fields(clitest.Must(t, host, "ls", "s")), " "); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
