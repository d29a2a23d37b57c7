package releases

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"hash"
	"iter"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/alloc"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/reruns"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Plans previews what a deployment would change. It implements skepv1.PlansServer and has no state.
//
// It runs the deployment on a copy of the state, through the same use cases as a real one. So a plan
// fails where the deployment would, with the same error.
type Plans struct {
	skepv1.UnimplementedPlansServer

	ops *ops.Ops
	// MeasureAnonymous may be nil. Set it before the first call.
	MeasureAnonymous Measurer
}

// NewPlans returns a Plans that tries changes on copies of the state of o.
func NewPlans(o *ops.Ops) *Plans { return &Plans{ops: o} }

// PlanStack implements skepv1.PlansServer.
func (p *Plans) PlanStack(ctx context.Context, req *skepv1.PlanStackRequest) (*skepv1.StackPlan, error) {
	return p.plan(ctx, req, false)
}

// plan tries a deployment or a rollback. The services of a rollback already refer to everything by id.
func (p *Plans) plan(ctx context.Context, req *skepv1.PlanStackRequest, rollback bool) (*skepv1.StackPlan, error) {
	if req.GetStack() == "" && (req.GetPrune() || len(req.GetNetworks())+len(req.GetSecrets())+len(req.GetConfigs()) > 0) {
		return nil, wire.ToStatus(model.Invalidf("no stack given"))
	}
	size := len(slices.Concat(req.GetServices()...))
	if err := deployments.CheckSize(req.GetStack(), len(req.GetServices()), size); err != nil && !rollback {
		return nil, wire.ToStatus(err)
	}
	state, err := p.ops.State().Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	if req.GetOnlyPrivileges() {
		plan, err := privileges(ctx, state, req)
		return plan, wire.ToStatus(err)
	}
	t := &stackTrial{
		Ops: p.ops.DryRun(state), ctx: admission.SkipImageAccess(ctx), stack: req.GetStack(), before: state,
		rollback: rollback, inactive: req.GetInactive(),
	}
	if rollback {
		t.ctx = admission.Restoring(t.ctx)
	}
	t.id = hmac.New(sha256.New, []byte(state.Cluster().GetRootCa().GetJoinTokens().GetManager()))
	if err := t.run(req); err != nil {
		return nil, wire.ToStatus(err)
	}
	t.judgeDeclaredVolumes(req.GetImages())
	anonymous := t.measureAnonymous(p.MeasureAnonymous)
	t.warnOfAnonymous(anonymous, req.GetImages())
	t.noteOverlaps(anonymous)
	plan := &skepv1.StackPlan{
		Id: hex.EncodeToString(t.id.Sum(nil)[:8]), Steps: t.steps, Supersedes: deployments.Of(state, req.GetStack()) != nil,
		LeaderDeploys: !rollback && req.GetStack() != "", RecordsMessage: true,
	}
	if !rollback { // its planner keeps what needs consent
		plan.Consents = t.consents()
	}
	return plan, nil
}

// run deploys all parts of a request. An error is about the request as a whole.
func (t *stackTrial) run(req *skepv1.PlanStackRequest) error {
	services, err := specs[*api.ServiceSpec](req.GetServices())
	if err != nil {
		return err
	}
	t.asked = services
	if err := errors.Join(each(req.GetNetworks(), t.network), each(req.GetSecrets(), t.secret),
		each(req.GetConfigs(), t.configFile)); err != nil {
		return err
	}
	if req.GetPrune() {
		t.others(specdiff.PlanRemove)
	} else if err := t.takeRoutes(); err != nil {
		return err
	}
	for _, s := range services {
		t.service(s)
	}
	if !req.GetPrune() && t.stack != "" {
		t.others(specdiff.PlanLeave)
	}
	t.listMissingGrants()
	after, err := t.State().Read(t.ctx)
	if err != nil {
		return err
	}
	t.warnOfSharing(after)
	t.warnOfAuthServers(after)
	return nil
}

// warnOfAuthServers warns of the services whose authentication server is missing after the deployment.
func (t *stackTrial) warnOfAuthServers(after *store.Snapshot) {
	if slices.ContainsFunc(t.steps, func(step *skepv1.PlannedStep) bool { return step.GetAction() == specdiff.PlanRefuse }) {
		return // the server may be what was refused
	}
	for _, step := range t.steps {
		if step.GetKind() != "service" {
			continue
		}
		if text := routes.AuthWarning(after, after.Service(after.IDByName(model.Services, step.GetName()))); text != "" {
			warn(step, warning.Auth, text)
		}
	}
}

// warnOfSharing adds the warnings and notes about volumes that depend on the other services of the deployment.
func (t *stackTrial) warnOfSharing(after *store.Snapshot) {
	specOf := func(s *store.Snapshot, name string) *api.ServiceSpec {
		return s.Service(s.IDByName(model.Services, name)).GetSpec()
	}
	for _, step := range t.steps {
		if step.GetKind() != "service" || step.GetAction() != specdiff.PlanCreate && step.GetAction() != specdiff.PlanUpdate {
			continue
		}
		old, spec := specOf(t.before, step.GetName()), specOf(after, step.GetName())
		if note := volumes.ReplicasNote(after, old, spec); note != "" {
			step.Note = strings.TrimPrefix(step.GetNote()+"; "+note, "; ")
		}
		warn(step, warning.Volume, volumes.SharingWarnings(after, old, spec)...)
	}
}

// specs decodes messages of one type.
func specs[M proto.Message](encoded [][]byte) ([]M, error) {
	var zero M
	out := make([]M, len(encoded))
	for i, data := range encoded {
		m := zero.ProtoReflect().New().Interface()
		if err := proto.Unmarshal(data, m); err != nil {
			return nil, model.Wrap(model.Invalid, err, "read the request for a plan")
		}
		out[i] = m.(M) //nolint:forcetypeassert // made of M
	}
	return out, nil
}

// each calls do with each message that is encoded.
func each[M proto.Message](encoded [][]byte, do func(M)) error {
	list, err := specs[M](encoded)
	for _, m := range list {
		do(m)
	}
	return err
}

// stackTrial deploys one stack on a copy of the state and records the resulting steps.
type stackTrial struct {
	*ops.Ops

	ctx     context.Context //nolint:containedctx // it lives as long as the request
	stack   string          // "" for services outside a stack
	before  *store.Snapshot
	steps   []*skepv1.PlannedStep
	refused bool // whether something was refused that services may refer to
	// rollback is set if the services are revisions from the history.
	rollback bool
	// asked are the services of the request.
	asked []*api.ServiceSpec
	// inactive are the services that the files define in profiles that are not active.
	inactive []string
	// reruns is the result of reruns.Due, once that is needed.
	reruns map[string]string
	// id is an HMAC of the request and the state that it would change. It is keyed with a swarm secret,
	// so that it cannot be used to guess the stack's secrets.
	id hash.Hash
}

// sum adds an object's requested and current specs to the plan's ID.
func (t *stackTrial) sum(messages ...proto.Message) {
	for _, m := range messages {
		data, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
		if err != nil {
			data = []byte(err.Error()) // text that is not UTF-8, which is refused anyway
		}
		_, _ = t.id.Write(binary.BigEndian.AppendUint64(nil, uint64(len(data)))) // a hash takes all
		_, _ = t.id.Write(data)
	}
}

// add appends a step and returns it. A non-nil err marks the step as refused.
func (t *stackTrial) add(kind, name string, action string, err error) *skepv1.PlannedStep {
	step := &skepv1.PlannedStep{Kind: kind, Name: name, Action: action}
	if err != nil {
		refusal := status.Convert(wire.ToStatus(err))
		step.Action, step.Refusal, step.Denied = specdiff.PlanRefuse, refusal.Message(), refusal.Code() == codes.PermissionDenied
	}
	t.steps = append(t.steps, step)
	return step
}

// warn adds warnings to a step.
func warn(step *skepv1.PlannedStep, code warning.Code, texts ...string) {
	warning.AddToStep(step, warning.List(code, texts...))
}

// foreign returns an error if an existing object with a requested name does not belong to the stack.
func (t *stackTrial) foreign(kind string, a *api.Annotations) error {
	if stackname.FromLabel(a) == t.stack || t.stack == "" {
		return nil
	}
	return model.Errorf(model.Exists,
		"%s %s already exists and does not belong to the stack %s: choose another name, or declare it as external in the file",
		kind, a.GetName(), t.stack)
}

func (t *stackTrial) network(spec *api.NetworkSpec) {
	name := spec.GetAnnotations().GetName()
	old := t.before.Network(t.before.IDByName(model.Networks, name))
	t.sum(spec, old.GetSpec())
	if old != nil {
		err := t.foreign("network", old.GetSpec().GetAnnotations())
		if err == nil {
			err = checkProtection(old, spec)
		}
		step := t.add("network", name, specdiff.PlanKeep, err)
		if err == nil && !sameNetwork(old.GetSpec(), spec) {
			step.Note = "the network stays as it is, and differs from the file: a network cannot change, so remove the stack first or " +
				"give the network another name"
		}
		if _, asked := spec.GetDriverConfig().GetOptions()[netspec.EncryptedOption]; err == nil && step.GetNote() == "" &&
			!asked && netspec.Encrypted(old) && !netspec.EncryptsAll(t.before.Cluster().GetSpec()) {
			step.Note = "the network stays encrypted, although the file does not ask for that"
		}
		t.refused = t.refused || err != nil
		return
	}
	_, err := t.CreateNetwork(t.ctx, &api.CreateNetworkRequest{Spec: spec})
	step := t.add("network", name, specdiff.PlanCreate, err)
	warn(step, warning.Network, alloc.HostWarnings(spec, t.before.Nodes())...)
	t.refused = t.refused || err != nil
}

// checkProtection refuses a deployment that asks for another isolation or encryption than an existing network has.
func checkProtection(have *api.Network, want *api.NetworkSpec) error {
	const recreate = "give the network another name in the file, or remove the stack first"
	if internal := have.GetSpec().GetInternal(); internal != want.GetInternal() {
		return model.Errorf(model.Precondition, "network %s exists with internal: %t, which differs from the file and cannot change: %s",
			model.NameOf(have), internal, recreate)
	}
	// A file that does not ask for encryption accepts it: the swarm's setting may have encrypted the network.
	_, asked := want.GetDriverConfig().GetOptions()[netspec.EncryptedOption]
	if asked && !netspec.Encrypted(have) {
		return model.Errorf(model.Precondition, "network %s exists with no encryption, which differs from the file: "+
			"let an admin encrypt all networks with `skep net encrypt`, %s", model.NameOf(have), recreate)
	}
	return nil
}

// sameNetwork reports whether a network matches the settings that a file specifies.
func sameNetwork(have, want *api.NetworkSpec) bool {
	for key, value := range want.GetDriverConfig().GetOptions() {
		if key == netspec.EncryptedOption { // checkProtection compares it, and its value has no meaning
			continue
		}
		if had, ok := have.GetDriverConfig().GetOptions()[key]; !ok || had != value {
			return false
		}
	}
	subnets := func(n *api.NetworkSpec) []string {
		var list []string
		for _, c := range n.GetIpam().GetConfigs() {
			list = append(list, c.GetSubnet())
		}
		slices.Sort(list)
		return list
	}
	return have.GetInternal() == want.GetInternal() && have.GetAttachable() == want.GetAttachable() &&
		have.GetIpv6Enabled() == want.GetIpv6Enabled() &&
		(len(want.GetIpam().GetConfigs()) == 0 || slices.Equal(subnets(have), subnets(want)))
}

// asks reports whether the request has a service.
func (t *stackTrial) asks(name string) bool {
	return slices.ContainsFunc(t.asked, func(s *api.ServiceSpec) bool { return s.GetAnnotations().GetName() == name })
}

// others adds steps for the stack's services that are not in the request.
func (t *stackTrial) others(action string) {
	for s := range t.before.ServicesOfStack(t.stack) {
		a := s.GetSpec().GetAnnotations()
		if stackname.FromLabel(a) != t.stack || t.asks(a.GetName()) || workload.OneOffOf(a) != "" {
			continue
		}
		if slices.Contains(t.inactive, a.GetName()) {
			t.add("service", a.GetName(), specdiff.PlanLeave, nil).Note = "its profile is not active, so it is neither updated nor removed"
			continue
		}
		var err error
		if action == specdiff.PlanRemove {
			_, err = t.RemoveService(t.ctx, &api.RemoveServiceRequest{ServiceId: s.GetId()})
		}
		t.sum(autoscale.Unscaled(s.GetSpec()))
		step := t.add("service", a.GetName(), action, err)
		if action == specdiff.PlanRemove {
			step.Removed = uint32(len(slices.Collect(present(t.before, s.GetId()))))
			isRemoved := func(service string) bool { return strings.EqualFold(service, a.GetName()) }
			copies := standby.AddCopies(t.before, volumes.Copies(t.before, a.GetName()), isRemoved)
			step.Note = strings.Join(restores.AfterRemoval([]string{a.GetName()}, copies, backups.List(t.before)), "; ")
		}
	}
}

func (t *stackTrial) service(asked *api.ServiceSpec) {
	spec := model.Clone(asked)
	name := spec.GetAnnotations().GetName()
	if t.refused {
		// Its references may be missing, which would only repeat the earlier error.
		t.add("service", name, specdiff.PlanKeep, nil).Note = "not checked, because an object that services can refer to was refused"
		return
	}
	if err := t.resolve(spec); err != nil {
		t.add("service", name, specdiff.PlanKeep, err)
		return
	}
	old := t.before.Service(t.before.IDByName(model.Services, name))
	t.sum(autoscale.Unscaled(asked), autoscale.Unscaled(old.GetSpec()))
	if old == nil {
		warnings, err := t.checkRenamed(spec)
		if err != nil {
			t.add("service", name, specdiff.PlanCreate, err)
			return
		}
		made, err := t.CreateService(t.ctx, &api.CreateServiceRequest{Spec: spec})
		step := t.add("service", name, specdiff.PlanCreate, err)
		if err == nil {
			warning.AddToStep(step, admission.Warnings(t.before, nil, made.GetService().GetSpec()))
			warning.AddToStep(step, append(warnings, t.newWriters(nil, spec)...))
			step.Images = newImages(nil, spec)
			step.Added = model.Replicas(made.GetService().GetSpec())
			t.place(step, made.GetService())
		}
		return
	}
	if err := t.foreign("service", old.GetSpec().GetAnnotations()); err != nil {
		t.add("service", name, specdiff.PlanKeep, err)
		return
	}
	if c := spec.GetTask().GetContainer(); c != nil {
		c.PullOptions = old.GetSpec().GetTask().GetContainer().GetPullOptions()
	}
	if spec.GetTask() != nil && t.stack != "" && !t.rollback { // Compose files do not set it
		spec.Task.ForceUpdate = old.GetSpec().GetTask().GetForceUpdate()
	}
	made, err := t.UpdateService(t.ctx,
		&api.UpdateServiceRequest{ServiceId: old.GetId(), ServiceVersion: old.GetMeta().GetVersion(), Spec: spec})
	step := t.add("service", name, specdiff.PlanKeep, err)
	if err != nil {
		return
	}
	step.Images = newImages(old.GetSpec(), spec)
	warning.AddToStep(step, t.markProtected(old.GetSpec(), admission.Warnings(t.before, old.GetSpec(), made.GetService().GetSpec())))
	warning.AddToStep(step, t.newWriters(old.GetSpec(), made.GetService().GetSpec()))
	if model.Replicas(spec) != 1 && !t.rollback { // 1 is also what a file without replicas asks for
		warn(step, warning.Label, autoscale.Warnings(spec, made.GetService().GetSpec())...)
	}
	// A stack's unchanged services are left alone. A single service is updated, which runs a job again.
	step.Unchanged = history.Same(old.GetSpec(), made.GetService().GetSpec())
	if step.GetUnchanged() && t.stack != "" {
		if t.reruns == nil {
			t.reruns = reruns.Due(t.before, t.stack, t.asked)
		}
		switch r, why := rollout.CurrentOf(t.before, old), t.reruns[name]; {
		case t.rollback: // which neither runs a job that it keeps, nor leaves a rollout paused
		case r.GetAbandoned():
			step.Note = "it is unchanged, but runs again, because its last deployment has failed"
		case why != "":
			step.Note = "it is unchanged, but runs again, because " + why
		case r.GetPaused():
			step.Note = "it is unchanged and stays paused: " + rollout.Message(r)
		}
		noteDefaults(step, old.GetSpec(), spec)
		return
	}
	t.compare(step, old, made.GetService())
}

// newImages returns the images of a spec that the old one does not have.
func newImages(old, spec *api.ServiceSpec) []string {
	had := imagespec.ImagesOf(old.GetTask().GetContainer())
	return slices.DeleteFunc(imagespec.ImagesOf(spec.GetTask().GetContainer()), func(image string) bool { return slices.Contains(had, image) })
}

// resolve fills in the IDs of the objects that a service refers to by name.
func (t *stackTrial) resolve(spec *api.ServiceSpec) error {
	now, err := t.State().Read(t.ctx)
	if err != nil || t.rollback {
		return err
	}
	for _, n := range spec.GetTask().GetNetworks() {
		if id := now.IDByName(model.Networks, n.GetTarget()); id != "" {
			n.Target = id
		}
	}
	for _, r := range spec.GetTask().GetContainer().GetSecrets() {
		r.SecretId = now.IDByName(model.Secrets, r.GetSecretName())
		if r.GetSecretId() == "" {
			return model.NotFoundError("secret", r.GetSecretName())
		}
	}
	for _, r := range spec.GetTask().GetContainer().GetConfigs() {
		r.ConfigId = now.IDByName(model.Configs, r.GetConfigName())
		if r.GetConfigId() == "" {
			return model.NotFoundError("config", r.GetConfigName())
		}
	}
	return nil
}

// compare records in step what an update does to a service and its tasks.
func (t *stackTrial) compare(step *skepv1.PlannedStep, old, updated *api.Service) {
	step.Changes = settingChanges(t.State().Unscoped().View(), old.GetSpec(), updated.GetSpec())
	if len(step.GetChanges()) > 0 {
		step.Action = specdiff.PlanUpdate
	}
	if workload.HasRuns(updated.GetSpec()) {
		return // the change applies from the next run
	}
	if model.IsJob(updated.GetSpec()) {
		step.Action, step.RunsAgain = specdiff.PlanUpdate, true
		t.place(step, updated)
		return
	}
	now, want := model.Replicas(old.GetSpec()), model.Replicas(updated.GetSpec())
	step.Added, step.Removed = want-min(now, want), now-min(now, want)
	replaced, excluded := t.outdated(updated)
	if updated.GetSpec().GetReplicated() != nil { // a slot may also have a task on a node that is down
		replaced = min(replaced, now)
	}
	step.Replaced = replaced - min(replaced, step.GetRemoved())
	if canary, ok := workload.CanaryOf(updated.GetSpec().GetAnnotations()); ok && !t.rollback &&
		step.GetReplaced() > 0 && step.GetReplaced() >= min(now, want) {
		step.Canaries = uint32(canary.Of(int(want)))
		if most := quotas.MaxTasks(t.before, updated); most != nil && *most < uint64(want+step.GetCanaries()) {
			warn(step, warning.Rollout, "service "+model.NameOf(updated)+
				": the stack's limit has no room for its canaries, so the update will wait: see `skep limit ls`")
		}
	}
	again := t.startedAgain(updated)
	again -= min(again, step.GetRemoved())
	step.Added += again
	step.Removed += excluded
	if step.GetReplaced() > 0 || again > 0 {
		step.Action = specdiff.PlanUpdate
	}
	if step.GetReplaced() > 0 || step.GetAdded() > 0 || excluded > 0 {
		t.place(step, updated)
	}
}

// outdated counts the tasks that an update replaces, and those of a global service whose nodes it excludes. The latter
// stop at once, without a replacement.
func (t *stackTrial) outdated(updated *api.Service) (replaced, excluded uint32) {
	constraints, _ := teams.Constraints(t.before, updated.GetSpec()) // the update has validated them
	for task := range present(t.before, updated.GetId()) {
		switch node := t.before.Node(task.GetNodeId()); {
		case updated.GetSpec().GetGlobal() != nil && node != nil && !constraint.MatchAll(constraints, node):
			excluded++
		case orch.Dirty(updated, task, node):
			replaced++
		}
	}
	return replaced, excluded
}

// startedAgain counts the slots whose last task has ended, such as a completed migration, and that get a new one.
func (t *stackTrial) startedAgain(updated *api.Service) uint32 {
	type slot struct {
		number uint64
		node   string // of a global service
	}
	slotOf := func(task *api.Task) slot {
		if task.GetSlot() == 0 {
			return slot{node: task.GetNodeId()}
		}
		return slot{number: task.GetSlot()}
	}
	newest := map[slot]*api.Task{}
	for task := range t.before.TasksByService(updated.GetId()) {
		last := newest[slotOf(task)]
		newer := last == nil || task.GetMeta().GetCreatedAt().AsTime().After(last.GetMeta().GetCreatedAt().AsTime())
		if newer && task.GetDesiredState() != api.TaskState_REMOVE {
			newest[slotOf(task)] = task
		}
	}
	for task := range present(t.before, updated.GetId()) {
		delete(newest, slotOf(task))
	}
	var n uint32
	for _, task := range newest {
		if model.Terminal(task.GetStatus().GetState()) && orch.Dirty(updated, task, t.before.Node(task.GetNodeId())) {
			n++
		}
	}
	return n
}

// present yields the tasks of a service that should be running.
func present(s *store.Snapshot, serviceID string) iter.Seq[*api.Task] {
	return func(yield func(*api.Task) bool) {
		for t := range s.TasksByService(serviceID) {
			if t.GetDesiredState() <= api.TaskState_RUNNING && !model.Terminal(t.GetStatus().GetState()) &&
				!orch.Prepared(s.Task(workload.Replaces(t)), t) && !yield(t) {
				return
			}
		}
	}
}
