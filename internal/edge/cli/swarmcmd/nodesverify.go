package swarmcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// verifyTimeout is how long a new node may take to exchange traffic with the others.
const verifyTimeout = 30 * time.Second

// checkService is the name of the service that publishPort creates.
const checkService = "skep-network-check"

// publishPort makes all nodes probe each other, which they do while the routing mesh has a port.
func publishPort(ctx context.Context, d *client.Client) (unpublish func(), _ error) {
	unpublish = func() { // also after Ctrl-C, and for an earlier command that was killed
		_, _ = d.ServiceRemove(context.WithoutCancel(ctx), checkService, client.ServiceRemoveOptions{}) // it runs nothing
	}
	list, err := d.ServiceList(ctx, client.ServiceListOptions{})
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(list.Items, func(s swarm.Service) bool { return s.Spec.Name == checkService }) {
		return unpublish, nil
	}
	if slices.ContainsFunc(list.Items, cmdutil.InRoutingMesh) {
		return func() {}, nil
	}
	_, err = d.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: checkService},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "localhost/none"}},
		Mode:         swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: new(uint64)}},
		EndpointSpec: &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 1}}},
	}})
	return unpublish, err
}

// awaitNode waits until verifyNode succeeds several times in a row: a node that has yet to learn of its peers reports
// no failed probe.
func awaitNode(ctx context.Context, d *client.Client, id string) (swarm.Node, error) {
	const rounds = 3
	deadline := time.Now().Add(verifyTimeout)
	for passed := 1; ; passed++ {
		n, err := verifyNode(ctx, d, id)
		if err != nil {
			passed = 0
		}
		if passed == rounds || err != nil && time.Now().After(deadline) {
			return n, err
		}
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return n, err
		}
	}
}

// verifyNode fails unless a node is ready in its role, and probes pass between it and the others.
func verifyNode(ctx context.Context, d *client.Client, id string) (swarm.Node, error) {
	found, err := d.NodeInspect(ctx, id, client.NodeInspectOptions{})
	n := found.Node
	reachable := n.ManagerStatus != nil && n.ManagerStatus.Reachability == swarm.ReachabilityReachable
	switch {
	case err != nil:
		return n, err
	case n.Status.State != swarm.NodeStateReady:
		return n, fmt.Errorf("the node is %s: see `skep status`", n.Status.State)
	case n.Spec.Role == swarm.NodeRoleManager && !reachable:
		return n, errors.New("the leader does not reach it as a manager: see `skep status`")
	}
	report, err := skepclient.New(d).CheckNetworks(ctx, new(skepv1.CheckNetworksRequest))
	if err != nil {
		return n, err
	}
	var faults []string
	for _, checked := range report.GetNodes() {
		if checked.GetNodeId() != id { // a probe needs both directions
			continue
		}
		faults = append(faults, checked.GetUnchecked(), checked.GetError())
		for _, path := range checked.GetPaths() {
			faults = append(faults, path.GetText())
		}
	}
	if text := strings.TrimSpace(strings.Join(faults, "\n")); text != "" {
		return n, errors.New(text)
	}
	return n, nil
}
