package volumebackups

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// This file starts a stack on the backups of another.

// copying is one request about the copy of a stack.
type copying struct {
	c *Controller
	// s is not limited to the user's scope.
	s             *store.Snapshot
	user          *scope.Visibility // nil for one who sees everything
	stack, source string
	// isGranted is set if an admin lets the stack read all backups of the source.
	isGranted bool
	// listings has the repositories that were read, by their paths.
	listings map[string]*listing
}

// newCopying checks that the caller may change a stack.
func (c *Controller) newCopying(ctx context.Context, stack, source string) (*copying, error) {
	s, err := c.cfg.State.Read(ctx)
	if err != nil {
		return nil, err
	}
	if err := scope.CheckStack(ctx, s, stack); err != nil {
		return nil, err
	}
	r := &copying{c: c, s: s, stack: stack, source: source, listings: map[string]*listing{}}
	r.user, err = scope.Of(ctx, s)
	if err != nil {
		return nil, err
	}
	r.isGranted = teams.Of(s).GrantsFor(r.scope(), stack+"_x").Has(grants.Backups, source)
	return r, nil
}

func (r *copying) scope() users.Scope {
	if r.user == nil {
		return users.Scope{}
	}
	return r.user.Scope
}

// seesSource reports whether the source is in the caller's scope.
func (r *copying) seesSource() bool {
	isOutside := func(service *api.Service) bool { return !r.user.Scope.Holds(model.NameOf(service)) }
	return r.user == nil || r.user.HoldsServicesOf(r.source) && !slices.ContainsFunc(stackcopies.Services(r.s, r.source), isOutside)
}

// authorize returns why the caller may not read the backups of the source. The error does not reveal whether that exists.
func (r *copying) authorize() error {
	if r.isGranted || r.seesSource() {
		return nil
	}
	needed := grants.New(stackname.Owner(r.stack+"_x", r.scope().Stacks()), grants.Backups, r.source)
	return model.Errorf(model.Denied, "permission denied: user %s may not read the data of stack %s: an admin can allow that with `%s`",
		r.user.User, r.source, grants.Command(needed))
}

// record returns the record of the copy, or the one that it would get.
func (r *copying) record(ctx context.Context) (*skepv1.StackCopy, error) {
	if err := restores.CheckCopy(r.s, r.stack, r.source); err != nil {
		return nil, err
	}
	if stored := stackcopies.Get(r.s, r.stack); stored != nil {
		return stored, nil
	}
	if err := r.authorize(); err != nil {
		return nil, err
	}
	record, nodes, err := restores.NewCopy(r.s, r.stack, r.source)
	if err != nil {
		return nil, err
	}
	for _, nodeID := range slices.Compact(slices.Sorted(maps.Values(nodes))) {
		r.findFiles(ctx, record, nodeID, nodes)
	}
	return record, nil
}

// findFiles marks the directories of one node that are files. If the node does not tell, a task fails to mount the volume
// of such a file.
func (r *copying) findFiles(ctx context.Context, record *skepv1.StackCopy, nodeID string, nodes map[string]string) {
	n := r.s.Node(nodeID)
	if n == nil {
		return
	}
	call := &skepv1.VolumeCall{Action: skepv1.VolumeCall_FIND_PATHS}
	for _, path := range slices.Sorted(maps.Keys(nodes)) {
		if nodes[path] == nodeID {
			call.Names = append(call.Names, path, path+"/")
		}
	}
	reply, _ := r.c.ask(ctx, n, call) // a copy must work while the node is down
	for _, d := range record.GetDirectories() {
		if slices.Contains(reply.GetPaths(), d.GetPath()) {
			d.File = !slices.Contains(reply.GetPaths(), d.GetPath()+"/")
		}
	}
}

// GetStackCopy implements skepv1.VolumeBackupsServer.
func (c *Controller) GetStackCopy(ctx context.Context, req *skepv1.GetStackCopyRequest) (*skepv1.StackCopy, error) {
	r, err := c.newCopying(ctx, req.GetStack(), req.GetSource())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	record := stackcopies.Get(r.s, r.stack)
	if r.source != "" {
		record, err = r.record(ctx)
		if err != nil {
			return nil, wire.ToStatus(err)
		}
	}
	if record == nil {
		return new(skepv1.StackCopy), nil
	}
	record.Missing = stackcopies.Missing(r.s, r.stack)
	return record, nil
}

// CopyStackData implements skepv1.VolumeBackupsServer.
func (c *Controller) CopyStackData(ctx context.Context, req *skepv1.CopyStackDataRequest) (*skepv1.CopyStackDataResponse, error) {
	resp, err := c.copyStackData(ctx, req)
	return resp, wire.ToStatus(err)
}

func (c *Controller) copyStackData(ctx context.Context, req *skepv1.CopyStackDataRequest) (*skepv1.CopyStackDataResponse, error) {
	specs, err := decodeSpecs(req.GetStack(), req.GetServices())
	if err != nil {
		return nil, err
	}
	if _, err := c.newCopying(ctx, req.GetStack(), req.GetSource()); err != nil { // only its users may keep a stack waiting
		return nil, err
	}
	unlock, err := c.copies.Lock(ctx, stackname.Key(req.GetStack())) // two requests would restore the same volumes
	if err != nil {
		return nil, err
	}
	defer unlock()
	r, err := c.newCopying(ctx, req.GetStack(), req.GetSource())
	if err != nil {
		return nil, err
	}
	plan, err := r.plan(ctx, specs)
	if err != nil {
		return nil, err
	}
	resp := r.describe(plan, specs)
	started, err := r.start(ctx, plan, req.GetDryRun())
	if err != nil {
		return nil, err
	}
	resp.Transfers = append(resp.Transfers, started...)
	return resp, nil
}

func decodeSpecs(stack string, encoded [][]byte) (specs []*api.ServiceSpec, _ error) {
	if err := deployments.CheckSize(stack, len(encoded), len(slices.Concat(encoded...))); err != nil {
		return nil, err
	}
	for _, data := range encoded {
		spec := new(api.ServiceSpec)
		if err := proto.Unmarshal(data, spec); err != nil {
			return nil, model.Wrap(model.Invalid, err, "read the services of the copy")
		}
		specs = append(specs, spec)
	}
	return specs, nil
}

// plan decides which backup each missing volume gets.
func (r *copying) plan(ctx context.Context, specs []*api.ServiceSpec) (*restores.Copy, error) {
	record, err := r.record(ctx)
	if err != nil {
		return nil, err
	}
	plan, err := restores.PlanCopy(r.s, record, specs)
	if err != nil {
		return nil, err
	}
	if err := r.checkNames(plan, specs); err != nil || !plan.NeedsSource() {
		return plan, err
	}
	if err := r.authorize(); err != nil {
		return nil, err
	}
	if err := plan.Match(); err != nil {
		return nil, err
	}
	for _, v := range plan.Volumes {
		if v.Place == nil {
			continue
		}
		warnings, err := r.choose(ctx, v)
		if err != nil {
			return nil, fmt.Errorf("copy %s: %w", backups.Title(v.Place), err)
		}
		plan.Warnings = append(plan.Warnings, warnings...)
	}
	return plan, nil
}

// checkNames refuses the services and volumes of a copy that belong to a stack with a longer name. The copy would hold
// their tasks.
func (r *copying) checkNames(plan *restores.Copy, specs []*api.ServiceSpec) error {
	q := &query{user: r.user}
	for _, spec := range specs {
		if err := q.inScope("service", spec.GetAnnotations().GetName()); err != nil {
			return err
		}
	}
	for _, v := range plan.Volumes {
		if err := cmp.Or(volumes.CheckName(v.GetName()), q.inScope("volume", v.GetName())); err != nil {
			return err
		}
	}
	return nil
}

// choose gives a volume the newest backup of its place. Without the grant, the rules of a restore with --as apply.
func (r *copying) choose(ctx context.Context, v *restores.CopyVolume) (warnings []string, err error) {
	p := v.Place
	series, slot := backups.SeriesOf(p), &skepv1.Slot{Service: p.GetService(), Slot: p.GetSlot().GetSlot()}
	all := r.listings[series.Path()]
	if all == nil {
		q := &query{state: r.s, clock: r.c.cfg.Clock(), subject: restores.Subject{Holders: map[backups.Series]string{series: p.GetNodeId()}}}
		if !r.isGranted {
			q.user = r.user
		}
		all, err = r.c.open(ctx, q, slot, series, p.GetTarget())
		if err != nil {
			return nil, err
		}
		r.listings[series.Path()] = all
	}
	l, selector := all.only(p.GetName()), &skepv1.BackupSelector{Name: p.GetName()}
	l.Slot = slot
	if !r.isGranted {
		if err := l.checkSource(ctx, p.GetName()); err != nil {
			return nil, err
		}
	}
	b, err := l.choose(selector)
	if err == nil {
		warnings, err = restores.Check(r.s, l.ListVolumeBackupsResponse, b, &skepv1.RestoreVolumeRequest{Backup: selector, As: v.GetName()})
	}
	if err != nil {
		return nil, fmt.Errorf("%w\na copy cannot select a backup, as `skep volume restore` can: repair stack %s, and back it up again",
			err, r.source)
	}
	v.Backup, v.Snapshot, v.Time = l.locate(b), b.GetSnapshot(), b.GetTime()
	return warnings, nil
}

// describe returns the response for a plan, without the restores that it starts.
func (r *copying) describe(plan *restores.Copy, specs []*api.ServiceSpec) *skepv1.CopyStackDataResponse {
	resp := &skepv1.CopyStackDataResponse{Created: plan.IsNew, Paused: plan.Paused(), Warnings: plan.Warnings}
	for _, v := range plan.Volumes {
		resp.Volumes = append(resp.Volumes, v.CopiedVolume)
		isListed := slices.ContainsFunc(resp.GetTransfers(), func(t *skepv1.VolumeTransfer) bool { return t.GetId() == v.Restore.GetId() })
		if t := v.Restore; t != nil && !isListed {
			shown := &skepv1.VolumeTransfer{Id: t.GetId(), Kind: t.GetKind(), To: t.GetTo(), Bytes: t.GetBytes()}
			for _, name := range transfers.Names(t) {
				shown.Volumes = append(shown.Volumes, &skepv1.TransferredVolume{Name: name})
			}
			resp.Transfers = append(resp.Transfers, shown)
		}
	}
	if len(stackcopies.Services(r.s, r.stack)) > 0 { // the user has been told
		return resp
	}
	if r.seesSource() {
		resp.Variables, resp.Secrets = restores.Inputs(r.s, r.source)
	}
	if plan.IsNew { // later, the plan of the deployment asks
		var ids []string
		for _, spec := range specs {
			for _, a := range model.NetworksOf(spec) {
				ids = append(ids, r.s.IDByName(model.Networks, a.GetTarget()))
			}
		}
		resp.Consents = stackcopies.SharedNetworks(r.s, plan.Record, ids)
	}
	return resp
}

// start stores the copy and then starts its restores, or with dryRun only checks them. Its hold thus exists before any
// restore can fail.
func (r *copying) start(ctx context.Context, plan *restores.Copy, dryRun bool) (started []*skepv1.VolumeTransfer, _ error) {
	list, err := plan.Transfers()
	if err != nil {
		return nil, err
	}
	if !dryRun {
		if _, err := r.c.cfg.State.Update(ctx, func(tx *store.Tx) error { return plan.Store(tx, r.c.cfg.Random) }); err != nil {
			return nil, err
		}
	}
	for _, t := range list {
		s, err := r.c.cfg.Mover.Read(ctx)
		if err != nil {
			return nil, err
		}
		shown, err := r.c.cfg.Mover.Start(ctx, s, t, "", dryRun)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", transfers.Title(t), err)
		}
		started = append(started, shown)
	}
	return started, nil
}
