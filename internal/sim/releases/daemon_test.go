package releases

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"time"

	dockerswarm "github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/control/deployer"
	"github.com/skep-dev/skep/internal/control/deployprogress"
	"github.com/skep-dev/skep/internal/control/features"
	"github.com/skep-dev/skep/internal/control/insight"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/stackrollback"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/gitcmd"
	"github.com/skep-dev/skep/internal/edge/cli/servicecmd"
	"github.com/skep-dev/skep/internal/edge/dockerapi"
	"github.com/skep-dev/skep/internal/edge/server"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// daemon adds the real API, deployer and commands to a swarm. All connections are in memory.
type daemon struct {
	*swarm
	server.Swarm // only Status is called

	conn *grpc.ClientConn
	// front serves the API. It cannot use bufconn, whose expired deadline may interrupt a later read, and so cancel a
	// request.
	front *httptest.Server
	skep  *skepclient.Client
}

func (*daemon) Facts() dockerapi.Facts                    { return dockerapi.Facts{Name: "n1", Version: "9.1.0"} }
func (d *daemon) Conn() (grpc.ClientConnInterface, error) { return d.conn, nil }
func (d *daemon) Follow() (*replica.Cursor, error)        { return d.state.Follow(), nil }

func (*daemon) Reach(context.Context, string, string) (net.Conn, error) {
	return nil, model.Errorf(model.Unimplemented, "simulated nodes have no tunnels")
}

func (*daemon) Status() dockerswarm.Info {
	return dockerswarm.Info{NodeID: "n1", LocalNodeState: dockerswarm.LocalNodeStateActive, ControlAvailable: true}
}

func startDaemon(s *swarm) *daemon {
	for _, id := range nodes {
		s.editNode(id, func(n *api.Node) {
			n.Description.Engine.Plugins = []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}}
			maps.Copy(n.GetDescription().GetEngine().GetLabels(), map[string]string{
				apigrant.NodeLabel: "true", model.GitLabel: "1", containeropt.OptionsLabel: containeropt.OptionsNewest,
			})
		})
	}
	d, log := &daemon{swarm: s}, slog.New(slog.DiscardHandler)
	members, progress := fixture.Members{fixture.Member(1, "n1", true)}, new(deployprogress.Board)
	leader, calls := grpc.NewServer(grpc.UnaryInterceptor(d.receivePrincipal)), bufconn.Listen(1<<14)
	features.Register(leader, ops.Config{State: s.state, Membership: members, Random: rand.Reader}, features.Nodes{DeploymentProgress: progress})
	skepv1.RegisterInsightServer(leader, insight.New(s.state, members))
	d.conn = must(grpc.NewClient("passthrough:leader", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithUnaryInterceptor(sendPrincipal),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return calls.DialContext(ctx) })))
	handler := server.NewAPI(server.APIConfig{Daemon: d, Swarm: d, Manager: d, Log: log})
	var serving sync.WaitGroup
	serving.Go(func() { _ = leader.Serve(calls) })
	d.front = httptest.NewTestServer(s, handler)
	s.Cleanup(func() { d.front.CloseClientConnections(); _ = d.conn.Close(); leader.Stop(); serving.Wait() })
	s.leaders = append(s.leaders, deployer.Deployer{State: slowWrites{s.state}, Services: handler, Progress: progress, Log: log}.Run,
		stackrollback.Controller{State: s.state, Log: log}.Run)
	s.elect()
	d.skep = skepclient.New(d.client())
	return d
}

// slowWrites lets time pass before each write, or a failure, its rollback and the verdict could share an instant.
type slowWrites struct{ replica.State }

func (s slowWrites) Update(ctx context.Context, change func(*store.Tx) error) (*store.Snapshot, error) {
	time.Sleep(time.Millisecond)
	return s.State.Update(ctx, change)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

const principalKey = "principal-bin"

func sendPrincipal(
	ctx context.Context, name string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	ctx = metadata.AppendToOutgoingContext(ctx, principalKey, string(must(proto.Marshal(wire.PrincipalOf(ctx)))))
	return invoke(ctx, name, req, reply, conn, opts...)
}

// receivePrincipal also attributes the reports of commits to the task of the stack's git job, which runs no program
// here.
func (d *daemon) receivePrincipal(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	person := new(skepv1.Person)
	if data := metadata.ValueFromIncomingContext(ctx, principalKey); data[0] == "" || proto.Unmarshal([]byte(data[0]), person) != nil {
		return next(ctx, req)
	}
	if report, _ := req.(*skepv1.ReportDeploymentRequest); report.GetCommit() != nil {
		s := d.state.View()
		for t := range s.TasksByService(s.IDByName(model.Services, gitsource.JobName(report.GetStack()))) {
			person.Task = t.GetId()
		}
	}
	return next(wire.WithPrincipal(ctx, person), req)
}

const host = "unix:///simulated"

func (d *daemon) client() *client.Client {
	dial := d.front.Client().Transport.(*http.Transport).DialContext
	return must(client.New(client.WithHost(host), client.WithHTTPClient(&http.Client{Transport: &http.Transport{DialContext: dial}})))
}

// run runs a command of the CLI, and returns all that it prints, with its error.
func (d *daemon) run(args ...string) (string, error) {
	var out bytes.Buffer
	a := &cmdutil.App{Env: cmdutil.Env{
		In: strings.NewReader(""), Out: &out, Err: &out, Getenv: func(string) string { return "" }, Environ: func() []string { return nil },
	}}
	root := &cobra.Command{SilenceErrors: true, SilenceUsage: true}
	a.AddFlags(root)
	a.Host = host
	// The app keeps the client that it returns, which has not connected yet. A socket would stop the bubble's clock.
	*must(a.Connect()) = *d.client()
	root.AddCommand(append(append(servicecmd.Commands(a), gitcmd.Commands(a)...), servicecmd.RestartCommand(a, new(cobra.Command)))...)
	a.DisconnectAfter(root)
	root.SetArgs(args)
	err := root.ExecuteContext(d.Context())
	if _, isSilent := errors.AsType[cmdutil.ExitError](err); err != nil && !isSilent {
		out.WriteString("Error: " + err.Error() + "\n")
	}
	return out.String(), err
}
