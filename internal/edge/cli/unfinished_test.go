package cli_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	swarmtypes "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/edge/cli"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

// swarmWith serves a swarm with the service s_web. Afterwards, handle gets the requests whose method and path contain
// a text.
func swarmWith(t *testing.T, request string, handle http.HandlerFunc) (host string) {
	t.Helper()
	swarm, isReady := fakeswarm.New(), new(atomic.Bool)
	swarm.NewTasks = func(s *swarmtypes.Service) []swarmtypes.Task {
		tasks := fakeswarm.AllRunning(s)
		for i := range tasks {
			tasks[i].Status.ContainerStatus = &swarmtypes.ContainerStatus{ContainerID: "c1"}
		}
		return tasks
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case isReady.Load() && strings.Contains(r.Method+" "+r.URL.Path, request):
			_, _ = io.Copy(io.Discard, r.Body)
			handle(w, r)
		case r.Method == http.MethodPost && (strings.Contains(r.URL.Path, "/git") || strings.HasSuffix(r.URL.Path, "/move")):
			_, _ = io.WriteString(w, `{"source": {"stack": "s"}, "sync": 1, "slots": [{"service": "s_web", "slot": 1}]}`)
		default:
			swarm.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	host = "tcp://" + server.Listener.Addr().String()
	clitest.Must(t, host, "deploy", "--resolve-image=never", clitest.WriteCompose(t, "{name: s, services: {web: {image: x}}}"))
	isReady.Store(true)
	return host
}

func TestLostConnection(t *testing.T) {
	beforeResponse := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	inResponse := func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "{")
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	}
	fails := func(status int, message string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(status)
			_, _ = io.WriteString(w, `{"message": "`+message+`"}`)
		}
	}
	project := clitest.WriteCompose(t, "{name: b, services: {web: {build: .}}}")
	file := filepath.Join(filepath.Dir(project), "Dockerfile")
	if err := os.WriteFile(file, []byte("FROM scratch\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	const lost, general = "the connection to the daemon was lost\n", "the command did not complete, but a change"
	for _, c := range []struct {
		command, request string
		handle           http.HandlerFunc
		want             string
	}{
		{"logs -f s_web", "/skep/v1/logs", inResponse, "read logs: " + lost + "to continue, repeat the command"},
		{"events", "/skep/v1/events", inResponse, lost + general},
		{"events", "/skep/v1/events", beforeResponse, lost + general},
		{"load " + file, "/images/load", inResponse, lost + general},
		{"deploy --build " + project, "/build", inResponse, lost + "nothing was deployed"},
		{"exec s_web ls", "/json", inResponse, lost + "the output may be incomplete, and ls may still run"},
		{
			"events", "/skep/v1/events", fails(http.StatusServiceUnavailable, "error reading from server: EOF"),
			"the daemon has lost an internal connection, as when the leader changes\n" + general,
		},
		{"load " + file, "/images/load", fails(http.StatusBadRequest, "read the archive: unexpected EOF"), "archive: unexpected EOF"},
	} {
		_, err := clitest.Run(t, swarmWith(t, c.request, c.handle), strings.Fields(c.command)...)
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "http://") {
			t.Errorf("skep %s: got %v, want %q", c.command, err, c.want)
		}
	}
}

func TestInterruptedWait(t *testing.T) {
	const updates = "updates that have begun continue, and `skep status` shows them"
	file := clitest.WriteCompose(t, "{name: s, services: {web: {image: y}}}")
	for _, c := range []struct{ command, request, want string }{
		{"deploy --wait --resolve-image=never " + file, "/watch", updates},
		{"scale s_web=2", "rollout", updates},
		{"restart s_web", "rollout", updates},
		{"rm s", "/tasks", "s is removed"},
		{"nodes add ssh://root@server2", "/swarm", "repeat the command, which skips what is done"},
		{"git sync s", "GET /skep/v1/git", "`skep git ls s` shows its state"},
		{"env apply s", "GET /skep/v1/git", "`skep git ls s` shows its state"},
		{"volume move data --to w1", "GET /skep/v1/volumes/transfers", "continues: `skep volume ls` shows its progress"},
	} {
		ctx, interrupt := context.WithCancel(t.Context())
		var hasAnswered atomic.Bool
		host := swarmWith(t, c.request, func(w http.ResponseWriter, r *http.Request) {
			if c.request == "/watch" && !hasAnswered.Swap(true) { // all services are written
				_, _ = io.WriteString(w, `{"deployment": {"ended": "2030-01-01T00:00:00Z"}, "summary": {"state": "DEPLOYING"}}`+"\n")
				return
			}
			interrupt()
			<-r.Context().Done()
		})
		root := cli.New(cmdutil.Env{
			In: strings.NewReader(""), Out: io.Discard, Err: io.Discard,
			Getenv: func(string) string { return "" }, Environ: func() []string { return nil },
		})
		root.SetArgs(append([]string{"-H", host}, strings.Fields(c.command)...))
		err := root.ExecuteContext(ctx)
		if text := cmdutil.InterruptText(err); !strings.HasPrefix(text, "stopped waiting; ") || !strings.Contains(text, c.want) {
			t.Errorf("skep %s: got %q for the error %v, want %q", c.command, text, err, c.want)
		}
		interrupt()
	}
}
