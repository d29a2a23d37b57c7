package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// attachWait is the timeout for attaching a container to a swarm network.
const attachWait = 20 * time.Second

// Attachments is the runtime.Network for a node's containers. It obtains addresses in swarm networks for standalone
// containers. Each attachment is a task without a service, created when the container starts and removed when it
// exits. Attachments outlives swarm membership; an Agent binds itself to it while it runs.
type Attachments struct {
	next runtime.Network
	// bridges are the node-local networks, which next handles on its own; may be nil.
	bridges runtime.Bridges

	mu      sync.Mutex
	agent   *Agent // nil while the node is in no swarm
	changed chan struct{}
	// here holds the attachments of running containers, by container ID.
	here map[string][]runtime.OverlayRequest
	// asking counts the Attach calls in progress, by container ID. Their attachments are retained until they return.
	asking map[string]int
	// settled is set once the runtime has reported which containers survived from the previous daemon.
	settled bool
}

// NewAttachments returns Attachments that connect containers through next, which does not contact the managers.
// bridges may be nil.
func NewAttachments(next runtime.Network, bridges runtime.Bridges) *Attachments {
	return &Attachments{
		next: next, bridges: bridges, changed: make(chan struct{}), here: map[string][]runtime.OverlayRequest{}, asking: map[string]int{},
	}
}

// bind sets the agent that requests attachments; nil unbinds it.
func (t *Attachments) bind(a *Agent) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.agent = a
	t.notify()
}

// notify wakes the goroutines waiting on t.changed. Callers hold mu.
func (t *Attachments) notify() {
	close(t.changed)
	t.changed = make(chan struct{})
}

// Attach implements runtime.Network.
func (t *Attachments) Attach(ctx context.Context, req runtime.SandboxRequest) (_ runtime.Sandbox, err error) {
	req.Overlays = slices.Clone(req.Overlays)
	defer t.keep(req.ContainerID)()
	if req.Former != "" {
		if err := t.rename(ctx, req); err != nil {
			return runtime.Sandbox{}, err
		}
		defer func() {
			if err != nil {
				err = errors.Join(err, t.unname(ctx, req))
			}
		}()
	}
	for i, o := range req.Overlays {
		req.Overlays[i].Make = t.made(o.NetworkID)
		if req.Overlays[i].Make != nil {
			continue
		}
		if o.Address.IsValid() || t.bridges != nil && t.bridges.Bridge(o) {
			continue
		}
		var err error
		req.Overlays[i], err = t.ask(ctx, &req, o)
		if err != nil {
			return runtime.Sandbox{}, err
		}
	}
	s, err := t.next.Attach(ctx, req)
	if err != nil {
		return s, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(req.Overlays) > 0 {
		t.here[req.ContainerID] = req.Overlays
	} else {
		delete(t.here, req.ContainerID)
	}
	t.notify()
	return s, nil
}

// keep keeps the attachments of a container until done is called.
func (t *Attachments) keep(containerID string) (done func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.asking[containerID]++
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.asking[containerID]--
		if t.asking[containerID] == 0 {
			delete(t.asking, containerID)
		}
		t.notify()
	}
}

// AwaitDelivery implements runtime.Network.
func (t *Attachments) AwaitDelivery(ctx context.Context, containerID string) {
	t.next.AwaitDelivery(ctx, containerID)
}

// Detach implements runtime.Network.
func (t *Attachments) Detach(ctx context.Context, containerID string) error {
	err := t.next.Detach(ctx, containerID)
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.here, containerID)
	t.notify()
	return err
}

// Retain implements runtime.Network.
func (t *Attachments) Retain(ctx context.Context, containerIDs []string) error {
	err := t.next.Retain(ctx, containerIDs)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.settled = true
	t.notify()
	return err
}

// ask requests a network attachment for a container from the managers.
func (t *Attachments) ask(ctx context.Context, req *runtime.SandboxRequest, o runtime.OverlayRequest) (runtime.OverlayRequest, error) {
	ctx, cancel := context.WithTimeout(ctx, attachWait)
	defer cancel()
	t.mu.Lock()
	a := t.agent
	t.mu.Unlock()
	if a == nil {
		return o, model.Errorf(model.NotFound, "network %s not found", o.Name)
	}
	if a.worker.foreign() {
		return o, model.Errorf(model.Unimplemented,
			"a Skep node in a swarm of Docker Engine has no overlay networks: run the container on a bridge network or on host")
	}
	if len(o.MAC) > 0 {
		return o, model.Errorf(model.Unimplemented,
			"network %s: a MAC address can be chosen on bridge networks only; swarm networks derive it from the IP address", o.Name)
	}
	target := o.NetworkID
	if target == "" {
		target = o.Name
	}
	config := &api.NetworkAttachmentConfig{Target: target, Aliases: aliases(req, o)}
	for _, addr := range o.Wanted {
		config.Addresses = append(config.Addresses, addr.String())
	}
	client, err := a.allocator(ctx)
	if err != nil {
		return o, model.Wrap(model.Unavailable, err, "Could not attach to network "+o.Name)
	}
	resp, err := client.AttachNetwork(ctx, &api.AttachNetworkRequest{Config: config, ContainerId: req.ContainerID})
	switch status.Code(err) {
	case codes.OK:
	case codes.NotFound:
		return o, model.Errorf(model.NotFound, "network %s not found", o.Name)
	case codes.PermissionDenied:
		return o, model.Wrap(model.Denied, err, "Could not attach to network "+o.Name)
	case codes.FailedPrecondition, codes.ResourceExhausted, codes.InvalidArgument:
		return o, model.Wrap(model.Precondition, err, "Could not attach to network "+o.Name)
	default:
		return o, model.Wrap(model.Unavailable, err, "Could not attach to network "+o.Name)
	}
	place, err := a.place(ctx, resp.GetAttachmentId())
	if err != nil {
		return o, model.Wrap(model.Unavailable, err,
			"Could not attach to network "+o.Name+": timed out waiting for the swarm to allocate an address")
	}
	place.Aliases, place.EndpointOptions = o.Aliases, o.EndpointOptions
	if place.Make != nil { // otherwise the managers have assigned the address
		place.Wanted = o.Wanted
	}
	return place, nil
}

// rename publishes a container's new name to all nodes. The rename fails if the managers are unreachable. Managers
// that run an older Skep do not support it; the name then changes on this node only, as it did in that version.
func (t *Attachments) rename(ctx context.Context, req runtime.SandboxRequest) error {
	asked, err := t.sendNames(ctx, &req, attachWait)
	switch {
	case err == nil, status.Code(err) == codes.Unimplemented:
		return nil
	case status.Code(err) == codes.InvalidArgument:
		return model.Wrap(model.Invalid, err, "send the container's new name to the managers")
	}
	err = model.Wrap(model.Unavailable, err, "send the container's new name to the managers")
	if asked { // the managers may have applied it anyway
		err = errors.Join(err, t.unname(ctx, req))
	}
	return err
}

// unname restores a container's former name in the swarm after a failed rename.
func (t *Attachments) unname(ctx context.Context, req runtime.SandboxRequest) error {
	req.Name = req.Former
	_, err := t.sendNames(context.WithoutCancel(ctx), &req, callTimeout)
	if err == nil || status.Code(err) == codes.Unimplemented {
		return nil
	}
	return fmt.Errorf("restore the container's previous name on the managers: %w", err)
}

// sendNames sends a container's DNS names to the managers, if it is attached to swarm networks. asked reports
// whether the RPC was attempted.
func (t *Attachments) sendNames(ctx context.Context, req *runtime.SandboxRequest, timeout time.Duration) (asked bool, err error) {
	t.mu.Lock()
	a := t.agent
	t.mu.Unlock()
	if a == nil {
		return false, nil
	}
	names := a.worker.namesOf(req)
	if len(names) == 0 {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := a.connection(ctx)
	if err != nil {
		return false, err
	}
	_, err = skepv1.NewNetworksClient(conn).RenameAttachments(ctx, &skepv1.RenameAttachmentsRequest{Attachments: names})
	return true, err
}

// namesOf returns a container's desired DNS names for each of its attachments.
func (w *worker) namesOf(req *runtime.SandboxRequest) []*skepv1.AttachmentNames {
	w.mu.Lock()
	defer w.mu.Unlock()
	var out []*skepv1.AttachmentNames
	for _, id := range slices.Sorted(maps.Keys(w.tasks)) {
		task, _ := w.tasks[id].current()
		if task.GetSpec().GetAttachment().GetContainerId() != req.ContainerID || task.GetDesiredState() > api.TaskState_RUNNING {
			continue
		}
		for _, o := range req.Overlays {
			if slices.ContainsFunc(task.GetNetworks(), func(a *api.NetworkAttachment) bool { return a.GetNetwork().GetId() == o.NetworkID }) {
				out = append(out, &skepv1.AttachmentNames{AttachmentId: id, Aliases: aliases(req, o)})
			}
		}
	}
	return out
}

// aliases returns a container's DNS names in a network.
func aliases(req *runtime.SandboxRequest, o runtime.OverlayRequest) []string {
	names := slices.Concat(o.Aliases,
		[]string{strings.TrimPrefix(req.Name, "/"), req.Hostname, req.ContainerID[:min(12, len(req.ContainerID))]})
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(n string) bool { return n == "" })
}

// holds reports whether an attachment's container is connected, and whether it is disconnected for good. The
// channel is closed when either may have changed.
func (t *Attachments) holds(task *api.Task) (connected, over bool, changed <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	connected = slices.ContainsFunc(t.here[task.GetSpec().GetAttachment().GetContainerId()], func(o runtime.OverlayRequest) bool {
		return slices.ContainsFunc(task.GetNetworks(), func(a *api.NetworkAttachment) bool {
			return a.GetNetwork().GetId() == o.NetworkID && slices.Contains(a.GetAddresses(), o.Address.String())
		})
	})
	return connected, !connected && t.settled && t.asking[task.GetSpec().GetAttachment().GetContainerId()] == 0, t.changed
}

// allocator returns a client on the current session's connection, waiting for a session if needed.
func (a *Agent) allocator(ctx context.Context) (api.ResourceAllocatorClient, error) {
	conn, err := a.connection(ctx)
	if err != nil {
		return nil, err
	}
	return api.NewResourceAllocatorClient(conn), nil
}

// connection returns the current session's connection, waiting for a session if needed.
func (a *Agent) connection(ctx context.Context) (grpc.ClientConnInterface, error) {
	for {
		a.mu.Lock()
		conn, changed := a.conn, a.connected
		a.mu.Unlock()
		if conn != nil {
			return conn, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, model.Errorf(model.Unavailable, "no manager can be reached: %w", ctx.Err())
		}
	}
}

// detach releases an attachment.
func (a *Agent) detach(ctx context.Context, task *api.Task) error {
	client, err := a.allocator(ctx)
	if err != nil {
		return err
	}
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_, err = client.DetachNetwork(call, &api.DetachNetworkRequest{AttachmentId: task.GetId()})
	if status.Code(err) == codes.NotFound {
		return nil
	}
	return err
}

// place waits until an attachment is assigned to this node, and returns it with its address.
func (a *Agent) place(ctx context.Context, id string) (runtime.OverlayRequest, error) {
	for {
		a.worker.mu.Lock()
		m, changed := a.worker.tasks[id], a.worker.changed
		a.worker.mu.Unlock()
		if m != nil {
			task, _ := m.current()
			if list := task.GetNetworks(); len(list) > 0 {
				return attachmentAddress(list[0])
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return runtime.OverlayRequest{}, ctx.Err()
		}
	}
}

func attachmentAddress(a *api.NetworkAttachment) (runtime.OverlayRequest, error) {
	o := runtime.OverlayRequest{NetworkID: a.GetNetwork().GetId(), Name: a.GetNetwork().GetSpec().GetAnnotations().GetName()}
	if ofNode(a.GetNetwork()) { // addresses are assigned locally
		o.Make = nodeNetwork(a.GetNetwork().GetSpec())
		return o, nil
	}
	for _, text := range a.GetAddresses() {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			return o, model.Errorf(model.Internal, "network %s: address %q is not in CIDR form", o.Name, text)
		}
		if p.Addr().Is4() {
			o.Address = p
		} else {
			o.Address6 = p
		}
	}
	if !o.Address.IsValid() {
		return o, model.Errorf(model.Unavailable, "network %s allocated no address for the container", o.Name)
	}
	return o, nil
}

// doAttachment performs one action of an attachment task. The task does not manage a container; it tracks a
// standalone one and ends when that exits.
func (m *managed) doAttachment(ctx context.Context, task *api.Task, action lifecycle.Action) (*api.TaskStatus, error) {
	now := task.GetStatus()
	switch action { //nolint:exhaustive // the rest is as for other tasks
	case lifecycle.Prepare:
		return newStatus(now, api.TaskState_READY, m.w.cfg.Clock()), nil
	case lifecycle.Stop:
		return newStatus(now, api.TaskState_SHUTDOWN, m.w.cfg.Clock()), nil
	}
	if m.w.cfg.Attachments == nil {
		return nil, model.Errorf(model.Invalid, "this node has no containers to attach")
	}
	for {
		connected, over, changed := m.w.cfg.Attachments.holds(task)
		switch {
		case connected && action == lifecycle.Start:
			s := newStatus(now, api.TaskState_RUNNING, m.w.cfg.Clock())
			s.RuntimeStatus = &api.TaskStatus_Container{
				Container: &api.ContainerStatus{ContainerId: task.GetSpec().GetAttachment().GetContainerId()},
			}
			return s, nil
		case over:
			if err := m.w.detach(ctx, task); err != nil {
				return nil, model.Wrap(model.Unavailable, err, "network attachment not released")
			}
			<-ctx.Done() // the manager removes the task
			return nil, ctx.Err()
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// lose disconnects the container of an attachment that the managers removed, for example after a long outage of the
// node. Its address may have been reassigned.
func (m *managed) lose(ctx context.Context, task *api.Task) {
	if m.w.cfg.Attachments == nil {
		return
	}
	connected, _, _ := m.w.cfg.Attachments.holds(task)
	if !connected {
		return
	}
	container := task.GetSpec().GetAttachment().GetContainerId()
	for _, a := range task.GetNetworks() {
		m.log.Warn("disconnecting a container whose network attachment was removed", slog.String("container_id", container),
			slog.String("network_id", a.GetNetwork().GetId()))
		if err := m.w.cfg.Engine.Disconnect(ctx, container, runtime.OverlayRequest{NetworkID: a.GetNetwork().GetId()}); err != nil {
			m.log.Warn("container not disconnected", slog.String("container_id", container), slog.Any("error", err))
		}
	}
}
