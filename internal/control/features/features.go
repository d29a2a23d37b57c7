// Package features registers the leader's stateless services: Docker's, which package ops implements, and Skep's own,
// which have one subpackage each.
package features

import (
	"context"
	"crypto/rand"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/deploylogs"
	"github.com/skep-dev/skep/internal/control/deployprogress"
	"github.com/skep-dev/skep/internal/control/features/accounts"
	"github.com/skep-dev/skep/internal/control/features/defaults"
	"github.com/skep-dev/skep/internal/control/features/disks"
	"github.com/skep-dev/skep/internal/control/features/formermanagers"
	"github.com/skep-dev/skep/internal/control/features/gitstacks"
	"github.com/skep-dev/skep/internal/control/features/hostpaths"
	"github.com/skep-dev/skep/internal/control/features/httpsadmin"
	"github.com/skep-dev/skep/internal/control/features/ingress"
	"github.com/skep-dev/skep/internal/control/features/jobs"
	"github.com/skep-dev/skep/internal/control/features/netpolicy"
	"github.com/skep-dev/skep/internal/control/features/notifications"
	"github.com/skep-dev/skep/internal/control/features/policies"
	"github.com/skep-dev/skep/internal/control/features/projects"
	"github.com/skep-dev/skep/internal/control/features/quotas"
	"github.com/skep-dev/skep/internal/control/features/rebalancing"
	"github.com/skep-dev/skep/internal/control/features/registries"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/control/features/servicedefaults"
	"github.com/skep-dev/skep/internal/control/features/signatures"
	"github.com/skep-dev/skep/internal/control/features/slotvolumes"
	"github.com/skep-dev/skep/internal/control/features/stacks"
	"github.com/skep-dev/skep/internal/control/features/stackvariables"
	"github.com/skep-dev/skep/internal/control/features/teamadmin"
	"github.com/skep-dev/skep/internal/control/features/tokens"
	"github.com/skep-dev/skep/internal/control/notifier"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Nodes is how services reach the nodes. They do without whatever is nil.
type Nodes struct {
	Network            wire.Network
	UnlockVolumes      slotvolumes.Unlocker
	MeasureAnonymous   releases.Measurer
	Call               hostpaths.Caller
	Routed             func(*api.Task) bool
	ConfirmRouters     func(ctx context.Context, index uint64) (behind []string, err error)
	DeploymentLogs     *deploylogs.Store
	DeploymentProgress *deployprogress.Board
}

// Register adds the services to a gRPC server.
func Register(s grpc.ServiceRegistrar, config ops.Config, nodes Nodes) {
	control, state := ops.New(config), config.State
	https := httpsadmin.New(state, rand.Reader)
	https.ConfirmRouters = nodes.ConfirmRouters
	if nodes.Network != nil {
		https.Dial = nodes.Network.Dial
	}
	history, volumes := releases.NewHistory(control), slotvolumes.New(state, rand.Reader, nodes.UnlockVolumes)
	history.Plans.MeasureAnonymous, volumes.MeasureAnonymous = nodes.MeasureAnonymous, nodes.MeasureAnonymous
	history.Routed = nodes.Routed
	deployments := releases.NewDeployments(state, rand.Reader)
	deployments.Logs, deployments.Progress = nodes.DeploymentLogs, nodes.DeploymentProgress
	api.RegisterControlServer(s, control)
	api.RegisterWatchServer(s, ops.NewWatcher(state))
	skepv1.RegisterConsentsServer(s, policies.NewConsents(state, rand.Reader))
	skepv1.RegisterDefaultsServer(s, defaults.New(state, rand.Reader))
	skepv1.RegisterDeploymentsServer(s, deployments)
	skepv1.RegisterDisksServer(s, disks.New(state, rand.Reader))
	skepv1.RegisterReleaseDefaultsServer(s, servicedefaults.New(state))
	skepv1.RegisterFormerManagersServer(s, formermanagers.New(state))
	skepv1.RegisterGitServer(s, gitstacks.New(state, control, rand.Reader))
	skepv1.RegisterHistoryServer(s, history)
	skepv1.RegisterHostPathsServer(s, hostpaths.New(state, nodes.Call))
	skepv1.RegisterHTTPSServer(s, https)
	skepv1.RegisterIngressServer(s, ingress.New(state))
	skepv1.RegisterJobsServer(s, jobs.New(state, rand.Reader))
	skepv1.RegisterLimitsServer(s, quotas.New(state, rand.Reader))
	skepv1.RegisterMovesServer(s, rebalancing.New(state))
	skepv1.RegisterNetPoliciesServer(s, netpolicy.New(state, rand.Reader))
	skepv1.RegisterNotificationsServer(s, notifications.New(state, rand.Reader, notifier.Sender{}))
	skepv1.RegisterPeopleServer(s, accounts.New(state, rand.Reader))
	skepv1.RegisterPlansServer(s, history.Plans)
	skepv1.RegisterPoliciesServer(s, policies.NewRules(state, rand.Reader))
	skepv1.RegisterProjectVolumesServer(s, projects.New(state, rand.Reader))
	skepv1.RegisterImportedProjectsServer(s, projects.New(state, rand.Reader))
	skepv1.RegisterRegistriesServer(s, registries.New(state, rand.Reader))
	skepv1.RegisterSecretsServer(s, releases.NewRotation(state, rand.Reader))
	skepv1.RegisterStacksServer(s, stacks.New(state, nodes.Call))
	skepv1.RegisterSwarmPoliciesServer(s, teamadmin.New(state, rand.Reader))
	skepv1.RegisterTokensServer(s, tokens.New(state))
	skepv1.RegisterTrustServer(s, signatures.New(state, rand.Reader))
	skepv1.RegisterVariablesServer(s, stackvariables.New(state, rand.Reader))
	skepv1.RegisterVolumesServer(s, volumes)
}
