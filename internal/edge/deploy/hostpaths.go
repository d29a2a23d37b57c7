package deploy

import (
	"context"
	"fmt"
	"net/http"
	"path"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/parallel"
)

// pathsPerRequest is the limit of the endpoint that finds paths.
const pathsPerRequest = 256

// hostPaths says which nodes have the sources of bind mounts.
type hostPaths struct {
	// nodes are the names of the nodes that have each path.
	nodes map[string][]string
	// dockerWrites are the names of the nodes on which a container of Docker Engine can write to each path.
	dockerWrites map[string][]string
	// unanswered are the names of the nodes that could not answer.
	unanswered []string
	// denied is set if the user may not mount one of the paths. Only those in permitted are known then.
	denied    bool
	permitted []string
	// createdOn names the node on which the swarm has created each path.
	createdOn map[string]string
	// used are the paths that the swarm has created, or on which a task of the stack has run. They are never created.
	used []string
	// creatable are the paths that copying files would create. It is set only for a stack that does not copy them yet.
	creatable []string
}

// findHostPaths asks the nodes which of some paths they have. None has a path that is not absolute on Linux.
func (p *Deployment) findHostPaths(ctx context.Context, paths []string) (hostPaths, error) {
	found := hostPaths{nodes: map[string][]string{}, dockerWrites: map[string][]string{}, createdOn: map[string]string{}}
	paths = slices.DeleteFunc(slices.Sorted(slices.Values(paths)), func(source string) bool { return !path.IsAbs(source) })
	for part := range slices.Chunk(slices.Compact(paths), pathsPerRequest) {
		resp, err := p.requestHostPaths(ctx, part...)
		switch {
		case HasStatus(err, http.StatusForbidden):
			return p.findPermittedPaths(ctx)
		case err != nil:
			return hostPaths{}, fmt.Errorf("find the sources of bind mounts: %w", err)
		}
		found.add(resp)
	}
	return found, nil
}

// findPermittedPaths looks up each absolute source by itself, since a grant or an admission rule may allow only some.
func (p *Deployment) findPermittedPaths(ctx context.Context) (hostPaths, error) {
	var sources []string
	for _, b := range p.absoluteBinds() {
		if path.IsAbs(b.Source) && !slices.Contains(sources, b.Source) {
			sources = append(sources, b.Source)
		}
	}
	responses, errs := make([]*skepv1.FindHostPathsResponse, len(sources)), make([]error, len(sources))
	parallel.ForEach(p.o.Concurrency, sources, func(i int, source string) { responses[i], errs[i] = p.requestHostPaths(ctx, source) })
	found := hostPaths{nodes: map[string][]string{}, dockerWrites: map[string][]string{}, createdOn: map[string]string{}, denied: true}
	for i, err := range errs {
		if err == nil {
			found.permitted = append(found.permitted, sources[i])
			found.add(responses[i])
		} else if !HasStatus(err, http.StatusForbidden) {
			return hostPaths{}, fmt.Errorf("find the sources of bind mounts: %w", err)
		}
	}
	return found, nil
}

func (p *Deployment) requestHostPaths(ctx context.Context, paths ...string) (*skepv1.FindHostPathsResponse, error) {
	req := &skepv1.FindHostPathsRequest{Paths: paths}
	for _, s := range p.stack.Services {
		req.Services = append(req.Services, s.Spec.Name)
	}
	return p.skep.FindHostPaths(ctx, req)
}

// isDenied reports whether the nodes were not asked for a path, because the user may not mount it.
func (h *hostPaths) isDenied(source string) bool {
	return h.denied && !slices.Contains(h.permitted, source)
}

func (h *hostPaths) add(resp *skepv1.FindHostPathsResponse) {
	h.unanswered = slices.Compact(slices.Sorted(slices.Values(append(h.unanswered, resp.GetUnanswered()...))))
	for _, one := range resp.GetPaths() {
		h.createdOn[one.GetPath()], h.dockerWrites[one.GetPath()] = one.GetCreatedOn(), one.GetDockerWritesOn()
		if len(one.GetNodes()) > 0 {
			h.nodes[one.GetPath()] = one.GetNodes()
		}
		if one.GetUsed() {
			h.used = append(h.used, one.GetPath())
		}
	}
}
