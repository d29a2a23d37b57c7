// Package hostpaths asks the nodes which sources of bind mounts they have. It keeps no state, and is safe for
// concurrent use.
package hostpaths

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// timeout bounds the wait for the nodes, which delays a deployment.
	timeout = 3 * time.Second
	// The limits of a request.
	maxPaths      = 256
	maxPathLength = 4095
	maxServices   = 1024
)

// Caller sends a call to a node, and returns its reply.
type Caller func(ctx context.Context, nodeID string, call *skepv1.VolumeCall) (*skepv1.VolumeReply, error)

// Server implements skepv1.HostPathsServer.
type Server struct {
	skepv1.UnimplementedHostPathsServer

	state txn.State
	call  Caller
}

// New returns a Server. If call is nil, no node answers.
func New(all replica.State, call Caller) *Server { return &Server{state: txn.New(all), call: call} }

// FindHostPaths implements skepv1.HostPathsServer.
func (o *Server) FindHostPaths(ctx context.Context, req *skepv1.FindHostPathsRequest) (*skepv1.FindHostPathsResponse, error) {
	s, err := o.state.Read(ctx)
	if err == nil {
		err = check(ctx, s, req)
	}
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp, used := new(skepv1.FindHostPathsResponse), hostdirs.Used(s, req.GetServices())
	for _, p := range req.GetPaths() {
		one := &skepv1.HostPath{Path: p, Used: used[path.Clean(p)]}
		if d := hostdirs.Directory(s, path.Clean(p)); d.GetCreated() {
			one.CreatedOn, one.Used = d.GetHostname(), true
		}
		resp.Paths = append(resp.Paths, one)
	}
	nodes := slices.SortedFunc(s.Nodes(), func(a, b *api.Node) int { return cmp.Compare(model.NodeName(a), model.NodeName(b)) })
	for i, reply := range o.ask(ctx, nodes, req.GetPaths()) {
		if reply == nil {
			resp.Unanswered = append(resp.Unanswered, model.NodeName(nodes[i]))
		}
		for _, p := range resp.GetPaths() {
			if slices.Contains(reply.GetPaths(), p.GetPath()) {
				p.Nodes = append(p.Nodes, model.NodeName(nodes[i]))
			}
			if slices.Contains(reply.GetDockerWrites(), p.GetPath()) {
				p.DockerWritesOn = append(p.DockerWritesOn, model.NodeName(nodes[i]))
			}
		}
	}
	return resp, nil
}

// ask returns the reply of each node, or nil for one that does not answer.
func (o *Server) ask(ctx context.Context, nodes []*api.Node, paths []string) []*skepv1.VolumeReply {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	replies := make([]*skepv1.VolumeReply, len(nodes))
	var group sync.WaitGroup
	for i, n := range nodes {
		if o.call == nil || n.GetStatus().GetState() == api.NodeStatus_DOWN || !feature.Supported(n.GetDescription()) {
			continue
		}
		group.Go(func() {
			if reply, err := o.call(ctx, n.GetId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_FIND_PATHS, Names: paths}); err == nil {
				replies[i] = reply
			}
		})
	}
	group.Wait()
	return replies
}

// check refuses an invalid request, and one with a path that the user may not mount.
func check(ctx context.Context, s *store.Snapshot, req *skepv1.FindHostPathsRequest) error {
	if len(req.GetPaths()) > maxPaths || len(req.GetServices()) == 0 || len(req.GetServices()) > maxServices {
		return model.Invalidf("name at most %d paths, and 1 to %d services that would mount them", maxPaths, maxServices)
	}
	rules := admissionrules.Of(s)
	for _, p := range req.GetPaths() {
		if !path.IsAbs(p) || len(p) > maxPathLength || strings.ContainsRune(p, 0) {
			return model.Invalidf("%.100q is not an absolute path of at most %d bytes", p, maxPathLength)
		}
		refusal := func(service string) error {
			spec := mounting(service, p)
			return cmp.Or(admission.CheckPrivileges(ctx, s, nil, spec), admissionrules.Refusal(service, rules.CheckBinds(spec)))
		}
		if !slices.ContainsFunc(req.GetServices(), func(service string) bool { return refusal(service) == nil }) {
			return refusal(req.GetServices()[0])
		}
	}
	return nil
}

// mounting returns the spec of a service that has only a read-only bind mount.
func mounting(service, source string) *api.ServiceSpec {
	c := &api.ContainerSpec{Mounts: []*api.Mount{{Type: api.Mount_BIND, Source: source, Readonly: true}}}
	return &api.ServiceSpec{Annotations: &api.Annotations{Name: service}, Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: c}}}
}
