package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/control/statebackup"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/backup/recoveryplan"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/node/recovery"
	"github.com/skep-dev/skep/internal/worker/volumebackup"
)

// Recover implements skepapi.Backups.
func (s *membership) Recover(ctx context.Context, req *skepv1.RecoverRequest, isUser bool) (*skepv1.RecoveryPlan, error) {
	target, err := recovery.NewTarget(req)
	if err != nil {
		return nil, err
	}
	end, err := s.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	if plan := begunRecovery(s.State(), req); plan != nil {
		return plan, s.renewCredentials(ctx, req, target, plan)
	}
	leaves, refusal := s.mayRecover(isUser)
	saved, err := target.NewestState(ctx) // first, so that a wrong key or location is not answered with the advice to leave a swarm
	if err != nil {
		return nil, err
	}
	if refusal != "" && !req.GetDryRun() {
		return nil, model.Errorf(model.Precondition, "%s", refusal)
	}
	if err := prepareState(saved.Info, saved.State); err != nil {
		return nil, err
	}
	plan, err := target.Plan(ctx, saved, s.listBackups, rand.Reader, time.Now())
	if err != nil {
		return nil, err
	}
	plan.LeavesSwarm, plan.Refusal = leaves, refusal
	if !req.GetDryRun() {
		// Once the node has begun to change, a lost connection must not leave it halfway.
		if err := s.beginRecovery(context.WithoutCancel(ctx), req, saved, plan, isUser); err != nil {
			return nil, err
		}
	}
	recovery.MeasureRoom(plan, s.cfg.DataRoot)
	return plan, nil
}

// begunRecovery returns the plan of a swarm, which may be nil, if that was recovered from the target of a request.
func begunRecovery(s *store.Snapshot, req *skepv1.RecoverRequest) *skepv1.RecoveryPlan {
	if s == nil {
		return nil
	}
	r := recoveries.Get(s)
	target, _ := backups.Target(s, r.GetTarget()) // nil if it was removed
	isSame := target.GetRecoveryKey() == req.GetRecoveryKey() && target.GetLocation() == req.GetLocation()
	if r == nil || !isSame || !strings.HasPrefix(s.Cluster().GetId(), req.GetSwarm()) {
		return nil
	}
	return &skepv1.RecoveryPlan{SwarmId: s.Cluster().GetId(), Recovery: r, Begun: true}
}

// renewCredentials gives the target of a begun recovery the credentials of a request, if they are others and open it.
func (s *membership) renewCredentials(
	ctx context.Context, req *skepv1.RecoverRequest, given *recovery.Target, plan *skepv1.RecoveryPlan,
) error {
	state := s.State()
	target, err := backups.Target(state, plan.GetRecovery().GetTarget())
	stored := state.Secret(state.IDByName(model.Secrets, target.GetSecret())).GetSpec().GetData()
	isNew := req.GetCredentials() != "" && !backups.SameCredentials(req.GetLocation(), req.GetCredentials(), string(stored))
	if err != nil || req.GetDryRun() || !isNew {
		return err
	}
	if err := given.CheckAccess(ctx); err != nil {
		return err
	}
	role, err := s.role()
	if err != nil {
		return err
	}
	_, err = role.replica.Update(ctx, func(tx *store.Tx) error {
		target, err := backups.Target(tx.Snapshot(), target.GetName())
		if err != nil {
			return err
		}
		change, err := statebackup.UseCredentials(tx, rand.Reader, target, req.GetCredentials())
		plan.Warnings = []string{change}
		return err
	})
	return err
}

// mayRecover reports whether the node is in an empty swarm that it would leave, or else why it cannot recover one.
func (s *membership) mayRecover(isUser bool) (leaves bool, refusal string) {
	const advice = ": recover on a new server, or first delete what this one has with `skep nodes leave --force`"
	state := s.State()
	switch status := s.Status().LocalNodeState; {
	case status == swarm.LocalNodeStateInactive:
		return false, ""
	case status == swarm.LocalNodeStateLocked:
		return false, "this manager is locked: unlock it with `skep unlock`"
	case state == nil || state.Cluster() == nil:
		return false, "this node is in a swarm, and not a working manager of it" + advice
	case len(slices.Collect(state.Nodes())) > 1 || len(slices.Collect(state.Services())) > 0 || len(slices.Collect(state.Secrets())) > 0:
		return false, "this node is in a swarm that has other nodes, services or secrets, and is not being recovered from this target" + advice
	case isUser:
		return false, "your user belongs to the swarm that the recovery would replace: connect with -H ssh://root@SERVER"
	default:
		return true, ""
	}
}

// listBackups implements volumebackups.Lister.
func (s *membership) listBackups(ctx context.Context, repo *skepv1.BackupRepository) (_ []*skepv1.VolumeBackup, err error) {
	engine, ok := s.cfg.Engine.(volumebackup.Engine)
	if !ok {
		return nil, model.Errorf(model.Unimplemented, "this node's runtime cannot restore volumes")
	}
	call := &volumebackup.Call{Engine: engine}
	defer func() { err = errors.Join(err, call.Close()) }()
	if err := call.Open(ctx, repo); err != nil {
		return nil, err
	}
	return call.List(ctx)
}

// beginRecovery makes this node the only manager of a state, which holds its services until their data is back.
func (s *membership) beginRecovery(
	ctx context.Context, req *skepv1.RecoverRequest, saved *recovery.Saved, plan *skepv1.RecoveryPlan, isUser bool,
) error {
	state, index, r := saved.State, saved.Info.Index, plan.GetRecovery()
	before := store.Decode(proto.CloneOf(state.GetStore()), index)
	statebackup.Adapt(state, req.GetAlone(), time.Now())
	r.LostNodes = recoveryplan.LostNodes(before, store.Decode(state.GetStore(), index), recoveries.Get(before))
	if err := statebackup.RecordRecovery(state, index, r, rand.Reader, time.Now()); err != nil {
		return err
	}
	if err := statebackup.BeginGeneration(state, index, saved.Writes, rand.Reader, time.Now()); err != nil {
		return err
	}
	id, err := recovery.RestoredIdentity(state.GetStore().GetClusters()[0])
	if err != nil {
		return err
	}
	o := client.RestoreOptions{ListenAddr: req.GetListenAddr(), AdvertiseAddr: req.GetAdvertiseAddr(), DataPathAddr: req.GetDataPathAddr()}
	if leaves, refusal := s.mayRecover(isUser); refusal != "" { // reading the target has taken a while
		return model.Errorf(model.Precondition, "%s", refusal)
	} else if leaves {
		own := s.current().saved
		o.ListenAddr, o.DataPathAddr = cmp.Or(o.ListenAddr, own.ListenAddr), cmp.Or(o.DataPathAddr, own.DataPathAddr)
		o.AdvertiseAddr = cmp.Or(o.AdvertiseAddr, own.AdvertiseAddr)
		if err := s.leave(ctx); err != nil {
			return err
		}
	}
	m, err := s.startRestored(ctx, state, index, o, id)
	if err != nil {
		return err
	}
	if err := s.inheritLabels(ctx, m.creds.NodeID(), r.GetLostNodes()); err != nil { // the report then names them
		s.cfg.Log.Warn("labels of the lost node not restored", slog.Any("error", err))
	}
	return nil
}

// inheritLabels gives this manager the labels of the lost node that it replaces: the only one, or that with its name.
func (s *membership) inheritLabels(ctx context.Context, nodeID string, lost []*skepv1.LostNode) error {
	role, err := s.role()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, activateTimeout)
	defer cancel()
	_, err = role.replica.Update(ctx, func(tx *store.Tx) error {
		isOnly := len(lost) == 1 && len(slices.Collect(tx.Snapshot().Nodes())) == 1
		i := slices.IndexFunc(lost, func(n *skepv1.LostNode) bool { return isOnly || n.GetHostname() == s.cfg.Hostname })
		n := model.Clone(tx.Snapshot().Node(nodeID))
		if i < 0 || len(lost[i].GetLabels()) == 0 || n.GetSpec() == nil {
			return nil
		}
		n.Spec.Annotations = cmp.Or(n.GetSpec().GetAnnotations(), new(api.Annotations))
		n.Spec.Annotations.Labels = lost[i].GetLabels()
		return tx.Update(n)
	})
	return err
}
