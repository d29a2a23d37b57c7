package swarmcmd_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/edge/cli"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

// TestDialStdio checks that a request on standard input reaches the API, and that the response is printed.
func TestDialStdio(t *testing.T) {
	_, host := fakeswarm.Start(t)
	var out bytes.Buffer
	root := cli.New(cmdutil.Env{
		In: strings.NewReader("GET /v1.44/info HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n\r\n"), Out: &out, Err: &out,
		Getenv: func(string) string { return "" }, Environ: func() []string { return nil },
	})
	root.SetArgs([]string{"--host", host, "system", "dial-stdio"})
	if err := root.ExecuteContext(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := out.String(); !strings.HasPrefix(got, "HTTP/1.1 200 OK") || !strings.Contains(got, "LocalNodeState") {
		t.Errorf("answer: %s", got)
	}
}
