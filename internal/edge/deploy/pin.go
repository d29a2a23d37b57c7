package deploy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/release/importpin"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
)

// Pin keeps an imported service on another node, and returns the IDs of both. It refuses if a task could start there
// without its data.
func Pin(ctx context.Context, d *client.Client, service, node string) (serviceID, nodeID string, _ error) {
	to, err := d.NodeInspect(ctx, node, client.NodeInspectOptions{})
	if err != nil {
		return "", "", fmt.Errorf("find node %s: %w: `skep nodes` lists the nodes", node, err)
	}
	err = RetryConflict(ctx, func() error {
		found, err := d.ServiceInspect(ctx, service, client.ServiceInspectOptions{})
		if err != nil {
			return fmt.Errorf("find service %s: %w: `skep ls` lists the services", service, err)
		}
		serviceID = found.Service.ID
		return pin(ctx, d, found.Service, to.Node)
	})
	return serviceID, to.Node.ID, err
}

func pin(ctx context.Context, d *client.Client, service swarm.Service, to swarm.Node) error {
	spec := service.Spec
	from := pinnedNode(spec)
	switch from {
	case "":
		return fmt.Errorf("no import keeps service %s on a node: to choose its node, set deploy.placement.constraints in its file", spec.Name)
	case to.ID:
		return nil
	}
	stored, err := convert.StoreServiceSpec(spec, nil)
	if err != nil {
		return fmt.Errorf("read service %s: %w", spec.Name, err)
	}
	if err := checkStopped(ctx, d, service.ID, stored); err != nil {
		return err
	}
	if err := checkPaths(ctx, d, stored, to.Description.Hostname); err != nil {
		return err
	}
	if err := recordNode(ctx, d, spec, to.ID); err != nil {
		return err
	}
	spec.Labels[adoptedspec.Label] = to.ID
	spec.TaskTemplate.Placement.Constraints = adoptedspec.Replace(spec.TaskTemplate.Placement.Constraints, from, to.ID)
	o := client.ServiceUpdateOptions{Version: service.Version, Spec: spec, RegistryAuthFrom: swarm.RegistryAuthFromSpec}
	if _, err := d.ServiceUpdate(ctx, service.ID, o); err != nil {
		return fmt.Errorf("update service %s: %w", spec.Name, err)
	}
	return nil
}

// recordNode notes the node of a service in the record of its stack, if that has one, so that it returns there after a
// removal.
func recordNode(ctx context.Context, d *client.Client, spec swarm.ServiceSpec, nodeID string) error {
	stack, skep := spec.Labels[stackname.Label], skepclient.New(d)
	record, err := ImportedProject(ctx, skep, stack)
	key := strings.TrimPrefix(spec.Name, stack+"_")
	if record.GetNodes()[key] == "" {
		return err
	}
	record.Nodes[key] = nodeID
	if _, err := skep.SetImportedProject(ctx, record); err != nil {
		return fmt.Errorf("record the node of service %s: %w", spec.Name, err)
	}
	return nil
}

// checkStopped refuses a service whose data may still be written on a node of the swarm, or that would start without it.
func checkStopped(ctx context.Context, d *client.Client, serviceID string, spec *api.ServiceSpec) error {
	if exists, err := hasNode(ctx, d, adoptedspec.Node(spec)); !exists {
		return err
	}
	filters := client.Filters{}.Add("label", adoptedspec.Label+"="+adoptedspec.Node(spec))
	neighbors, err := d.ServiceList(ctx, client.ServiceListOptions{Filters: filters})
	if err != nil {
		return fmt.Errorf("list the imported services: %w", err)
	}
	for _, s := range neighbors.Items {
		other, err := convert.StoreServiceSpec(s.Spec, nil)
		if err != nil {
			return fmt.Errorf("read service %s: %w", s.Spec.Name, err)
		}
		if isAffected := s.ID == serviceID || importpin.SharesFiles(spec, other); !isAffected || !importpin.MustStop(other) {
			continue
		}
		if isActive, err := hasActiveTask(ctx, d, s); err != nil {
			return err
		} else if isActive {
			return fmt.Errorf("service %s has data on its node, and has not stopped: `skep explain %s` lists the steps to another node",
				s.Spec.Name, spec.GetAnnotations().GetName())
		}
	}
	return nil
}

func hasActiveTask(ctx context.Context, d *client.Client, service swarm.Service) (bool, error) {
	tasks, err := d.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", service.ID)})
	if err != nil {
		return false, fmt.Errorf("list the tasks of service %s: %w", service.Spec.Name, err)
	}
	return slices.ContainsFunc(tasks.Items, func(t swarm.Task) bool {
		isWanted := t.DesiredState == swarm.TaskStateRunning || t.DesiredState == swarm.TaskStateReady
		return isWanted && t.Status.State != swarm.TaskStateComplete || t.Status.State == swarm.TaskStateRunning
	}), nil
}

// checkPaths refuses a node that lacks a path which a service mounts.
func checkPaths(ctx context.Context, d *client.Client, spec *api.ServiceSpec, node string) error {
	paths, _ := importpin.Paths(spec.GetTask())
	paths = slices.DeleteFunc(paths, func(path string) bool { return strings.Contains(path, "{{") })
	if len(paths) == 0 {
		return nil
	}
	name := spec.GetAnnotations().GetName()
	found, err := skepclient.New(d).FindHostPaths(ctx, &skepv1.FindHostPathsRequest{Paths: paths, Services: []string{name}})
	if err != nil {
		return fmt.Errorf("find the sources of the bind mounts of service %s: %w", name, err)
	}
	var missing []string
	for _, p := range found.GetPaths() {
		if !slices.Contains(p.GetNodes(), node) {
			missing = append(missing, p.GetPath())
		}
	}
	switch {
	case len(missing) == 0:
		return nil
	case slices.Contains(found.GetUnanswered(), node):
		return fmt.Errorf("node %s did not report whether it has %s: try again when it is ready", node, strings.Join(missing, ", "))
	}
	return fmt.Errorf("node %s lacks %s, which service %s mounts: copy the data there, and try again", node, strings.Join(missing, ", "), name)
}
