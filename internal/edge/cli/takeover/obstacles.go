package takeover

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
)

// This file finds out, before a service is stopped, why its tasks could not start on the target.

// pathsPerRequest is the limit of the endpoint that finds paths.
const pathsPerRequest = 256

// findPaths asks the target's nodes for the sources of bind mounts. A path stays unknown if a node does not answer.
func (m *Move) findPaths(ctx context.Context) {
	var paths, services []string
	for _, s := range m.from.services {
		if c := s.Spec.TaskTemplate.ContainerSpec; c != nil {
			for _, o := range c.Mounts {
				if o.Type == mount.TypeBind && path.IsAbs(o.Source) && !strings.Contains(o.Source, "{{") {
					paths, services = append(paths, o.Source), append(services, s.Spec.Name)
				}
			}
		}
	}
	slices.Sort(paths)
	for part := range slices.Chunk(slices.Compact(paths), pathsPerRequest) {
		found, _ := skepclient.New(m.to.API).FindHostPaths(ctx, &skepv1.FindHostPathsRequest{Paths: part, Services: slices.Compact(services)})
		for _, p := range found.GetPaths() { // none after an error, and the plan then says that they were not checked
			m.dockerWrites[p.GetPath()] = len(p.GetDockerWritesOn()) > 0
			if len(p.GetNodes()) > 0 || len(found.GetUnanswered()) == 0 {
				m.paths[p.GetPath()] = p.GetNodes()
			}
		}
	}
}

// bind checks the source of a bind mount.
func (t *translation) bind(o mount.Mount) {
	nodes, known := t.m.paths[o.Source]
	created := o.BindOptions != nil && o.BindOptions.CreateMountpoint
	switch {
	case t.m.o.Live && t.m.o.Start && !o.ReadOnly && t.m.dockerWrites[o.Source]:
		t.note("WARNING: the trial writes to %s while Docker does, which can corrupt that data", o.Source)
	case !known:
		t.note("%s is not copied, and it was not checked whether the nodes have it", o.Source)
	case len(nodes) > 0:
		t.note("%s is not copied: tasks get the one on %s", o.Source, strings.Join(nodes, ", "))
	case created || t.idle:
		t.note("%s is not copied, and no node has it", o.Source)
	case hostpath.IsDockerSocket(o.Source):
		t.problem("no node has %s: run the command on a Skep node, so that the service gets Skep's socket", o.Source)
	default:
		t.problem("no node has %s, which is not copied: copy it to the node", o.Source)
	}
}

// ports checks that no other service of the target has published the same ports.
func (t *translation) ports(spec *swarm.ServiceSpec) {
	for _, other := range t.m.to.services {
		for _, p := range ingressPorts(spec) {
			if other.Spec.Name != spec.Name && slices.Contains(ingressPorts(&other.Spec), p) {
				t.problem("service %s has published port %s on Skep: give one of them another port", other.Spec.Name, p)
			}
		}
	}
}

func ingressPorts(spec *swarm.ServiceSpec) (ports []string) {
	if spec.EndpointSpec == nil {
		return nil
	}
	for _, p := range spec.EndpointSpec.Ports {
		if p.PublishedPort != 0 && p.PublishMode != swarm.PortConfigPublishModeHost {
			ports = append(ports, fmt.Sprintf("%d/%s", p.PublishedPort, cmp.Or(p.Protocol, network.TCP)))
		}
	}
	return ports
}

// require checks that a node of the target has, or will get, the role or the label that a constraint asks for.
func (t *translation) require(key, value string) {
	label, isLabel := strings.CutPrefix(key, "node.labels.")
	if t.idle || !isLabel && key != "node.role" {
		return
	}
	matches := func(n swarm.Node) bool {
		return isLabel && strings.EqualFold(n.Spec.Labels[label], value) || !isLabel && strings.EqualFold(string(n.Spec.Role), value)
	}
	labeled := func(n swarm.Node) bool { return isLabel && matches(n) && t.m.nodeHere(n.Description.Hostname) != nil }
	switch {
	case slices.ContainsFunc(t.m.to.nodes, matches), slices.ContainsFunc(t.m.from.nodes, labeled):
	case slices.ContainsFunc(t.m.from.nodes, matches): // otherwise it does not run on Docker either
		t.problem("no node of this swarm satisfies %s==%s: join one that does, or change the constraint", key, value)
	}
}

// missingImage says why no node of the target can get the image of a service, and what to do; otherwise "".
func (m *Move) missingImage(s *swarm.Service) string {
	c := s.Spec.TaskTemplate.ContainerSpec
	if c == nil || !wantsTasks(&s.Spec) || !m.unavailable[c.Image] {
		return ""
	}
	where := cmp.Or(strings.Join(m.farHosts(m.taskHosts(s)), ", "), "the host that has it")
	return fmt.Sprintf("neither Skep nor a registry has image %s: run `skep import --all-images` on %s, or `skep registry login`",
		c.Image, where)
}
