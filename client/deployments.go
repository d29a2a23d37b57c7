package client

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"iter"
	"net/url"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
)

// DeploymentRequest is the body of [Client.StartDeployment].
type DeploymentRequest struct {
	Services []DeploymentService
	// Prune removes the other services of the stack, except those that Keep names.
	Prune bool     `json:",omitempty"`
	Keep  []string `json:",omitempty"`
	// Overwrite replaces services whatever specs they have.
	Overwrite bool `json:",omitempty"`
	// Timeout limits each wait for a dependency. Zero means five minutes, plus the time that old tasks take to stop.
	Timeout time.Duration `json:",omitempty"`
	// Message is one line that the history of the stack records, such as a commit.
	Message string `json:",omitempty"`
	// ProtectJobs starts nothing while a job or migration of the stack is running; the response then names that service.
	ProtectJobs bool `json:",omitempty"`
	// SkipBackup makes no backup for the label skep.backup.before-deploy.
	SkipBackup bool `json:",omitempty"`
	// SummaryID is the ID under which the caller has called [Client.ReportDeployment], if any.
	SummaryID string `json:",omitempty"`
	// GivenVariables names, by the name of a service, the variables whose values its spec has. A later deployment that
	// lacks one of them needs consent.
	GivenVariables map[string][]string `json:",omitempty"`
}

// DeploymentService is a service of a deployment. Its networks, secrets and configs must exist.
type DeploymentService struct {
	// Key is the name by which other services of the deployment refer to it.
	Key  string
	Spec swarm.ServiceSpec
	// After are the keys of the services that must run before it is deployed. Those in AfterEnd must also complete, and
	// those in Optional may fail.
	After, AfterEnd, Optional []string
	// Replaces is the [SpecDigest] of the spec that the service has now, or empty for a new service.
	// Without Overwrite, the deployment fails if it finds another.
	Replaces string
	// Unchanged is set if the plan found that the service needs no update, and Unresolved if the registry of its image
	// did not answer.
	Unchanged, Unresolved bool
	// RegistryAuth holds the credentials for its image, encoded as for the header X-Registry-Auth.
	RegistryAuth string `json:",omitempty"`
	// Reason follows its name in the log if it is updated, as in "restarts: its tag has a new image".
	Reason string `json:",omitempty"`
}

// SpecDigest returns the SHA-256, in hexadecimal, of the JSON encoding of a spec.
func SpecDigest(spec swarm.ServiceSpec) string {
	data, _ := json.Marshal(spec) // all of its types can be encoded
	return fmt.Sprintf("%x", sha256.Sum256(data))
}

// OnNodesOnlyAnnotation is on the descriptor from Docker's route /distribution/{name}/json if the registry has not
// provided the image, and it was built or loaded on a node.
const OnNodesOnlyAnnotation = "dev.skep.on-nodes-only"

// StartDeployment has the leader deploy services as the caller, each once its dependencies are ready. It returns at once.
// If an identical deployment is running, it returns that one.
func (c *Client) StartDeployment(ctx context.Context, stack string, req DeploymentRequest) (*skepv1.StartDeploymentResponse, error) {
	return call[skepv1.StartDeploymentResponse](ctx, c, post("/stacks/"+url.PathEscape(stack)+"/deployment", nil, req))
}

// CancelDeployment stops the deployment of a stack that the leader runs, or dismisses one that failed. It succeeds if
// there is none.
func (c *Client) CancelDeployment(ctx context.Context, stack string) (*skepv1.CancelDeploymentResponse, error) {
	return call[skepv1.CancelDeploymentResponse](ctx, c, del("/stacks/"+url.PathEscape(stack)+"/deployment", nil))
}

// CancelDeploymentByID is like CancelDeployment, but leaves any other deployment of the stack alone.
func (c *Client) CancelDeploymentByID(ctx context.Context, stack, id string) (*skepv1.CancelDeploymentResponse, error) {
	return call[skepv1.CancelDeploymentResponse](ctx, c, del("/stacks/"+url.PathEscape(stack)+"/deployment", params(map[string]any{"id": id})))
}

// Deployment returns a deployment that is running or has ended recently. With the version from an earlier response, it
// waits some seconds for a change.
func (c *Client) Deployment(ctx context.Context, req *skepv1.GetDeploymentRequest) (*skepv1.GetDeploymentResponse, error) {
	path := "/stacks/" + url.PathEscape(req.GetStack()) + "/deployments/" + url.PathEscape(req.GetId())
	return call[skepv1.GetDeploymentResponse](ctx, c, get(path, params(map[string]any{"version": req.GetVersion()})))
}

// WatchDeployment yields a deployment whenever it changes, and every few seconds, until it has ended. An error is the last
// value.
func (c *Client) WatchDeployment(ctx context.Context, stack, id string) iter.Seq2[*skepv1.GetDeploymentResponse, error] {
	path := "/stacks/" + url.PathEscape(stack) + "/deployments/" + url.PathEscape(id) + "/watch"
	return stream[skepv1.GetDeploymentResponse](ctx, c, get(path, nil), "watch the deployment")
}

// WatchSummary yields a summary with its deployment and the progress of its rollouts whenever they change, and every few
// seconds, until it has its verdict. An error is the last value.
func (c *Client) WatchSummary(ctx context.Context, stack, id string) iter.Seq2[*skepv1.GetDeploymentResponse, error] {
	return stream[skepv1.GetDeploymentResponse](ctx, c, get(summaryPath(stack, id)+"/watch", nil), "watch the deployment")
}

// ListDeployments returns the summaries of a stack's last deployments. For "", it returns the newest one of each stack.
func (c *Client) ListDeployments(ctx context.Context, stack string) (*skepv1.ListDeploymentsResponse, error) {
	return call[skepv1.ListDeploymentsResponse](ctx, c, get("/deployments", params(map[string]any{"stack": stack})))
}

// ReportDeployment creates or updates the summary of a deployment that the caller makes, and appends to its log.
func (c *Client) ReportDeployment(ctx context.Context, req *skepv1.ReportDeploymentRequest) (*skepv1.ReportDeploymentResponse, error) {
	return call[skepv1.ReportDeploymentResponse](ctx, c, post(summaryPath(req.GetStack(), req.GetId()), nil, req))
}

// DeploymentLog returns the summary and the log of a deployment.
func (c *Client) DeploymentLog(ctx context.Context, req *skepv1.GetDeploymentLogRequest) (*skepv1.GetDeploymentLogResponse, error) {
	query := params(map[string]any{"attempt": req.GetAttempt(), "offset": req.GetOffset()})
	return call[skepv1.GetDeploymentLogResponse](ctx, c, get(summaryPath(req.GetStack(), req.GetId())+"/log", query))
}

func summaryPath(stack, id string) string {
	return "/stacks/" + url.PathEscape(stack) + "/summaries/" + url.PathEscape(id)
}
