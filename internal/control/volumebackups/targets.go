package volumebackups

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"filippo.io/age"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/textfile"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// askTimeout bounds a call that only opens a repository. The node gives up earlier, and reports the cause.
	askTimeout = 90 * time.Second
	// checkNodes is how many nodes check a target at once.
	checkNodes = 16
)

// Repository returns the repository of a backup.
func Repository(s *store.Snapshot, of *skepv1.BackupLocator) (*skepv1.BackupRepository, error) {
	target, err := backups.Target(s, of.GetTarget())
	if err != nil {
		return nil, err
	}
	return repository(s, target, backups.SeriesOf(of).Path())
}

func repository(s *store.Snapshot, target *skepv1.BackupTarget, path string) (*skepv1.BackupRepository, error) {
	repo := &skepv1.BackupRepository{Location: target.GetLocation(), Path: path, Password: backups.Password(target.GetRecoveryKey(), path)}
	name := target.GetSecret()
	if name == "" {
		return repo, nil
	}
	secret := s.Whole().Secret(s.Whole().IDByName(model.Secrets, name))
	if len(secret.GetSpec().GetData()) == 0 {
		return nil, model.Errorf(model.Precondition, "the credentials of backup target %s are missing: create the secret %s, without a driver",
			target.GetName(), name)
	}
	text, err := textfile.Decode("secret "+name, secret.GetSpec().GetData())
	if err == nil {
		err = backups.ParseCredentials(repo, string(text))
	}
	return repo, model.Wrap(model.Invalid, err, "read the credentials in secret "+name)
}

// AddBackupTarget implements skepv1.VolumeBackupsServer.
func (c *Controller) AddBackupTarget(ctx context.Context, req *skepv1.AddBackupTargetRequest) (*skepv1.AddBackupTargetResponse, error) {
	s, err := c.cfg.Mover.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	target, err := normalTarget(req.GetTarget())
	if err == nil {
		err = checkNew(s, target)
	}
	resp := new(skepv1.AddBackupTargetResponse)
	if err == nil {
		resp.Warnings, err = c.probe(ctx, s, target)
	}
	if err == nil {
		err = c.users.Update(ctx, func(tx *store.Tx) error {
			old, _ := backups.Target(tx.Snapshot(), target.GetName()) // nil if there is none
			target.SecondWriter = old.GetSecondWriter()
			return cmp.Or(checkNew(tx.Snapshot(), target), backups.PutTarget(tx, c.cfg.Random, target))
		})
	}
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

func normalTarget(given *skepv1.BackupTarget) (*skepv1.BackupTarget, error) {
	location, err := backups.ParseLocation(given.GetLocation())
	err = cmp.Or(backups.CheckName(given.GetName()), err)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "backup target %.63q: %w", given.GetName(), err)
	}
	identity, err := age.ParseX25519Identity(given.GetRecoveryKey())
	switch backend := backups.BackendOf(location); {
	case err != nil:
		return nil, model.Errorf(model.Invalid, "the key %s", backups.KeyFault(given.GetRecoveryKey()))
	case backend == backups.Directory && given.GetSecret() != "":
		return nil, model.Errorf(model.Invalid, "a directory needs no credentials: leave out the secret")
	case (backend == backups.S3 || backend == backups.SFTP) && given.GetSecret() == "": // restic would use the node's own identity
		return nil, model.Errorf(model.Invalid, "an %s target needs a secret with %s", strings.ToUpper(string(backend)),
			backups.SecretFormat(backend))
	}
	return &skepv1.BackupTarget{
		Name: strings.ToLower(given.GetName()), Location: location, Secret: given.GetSecret(), RecoveryKey: identity.String(),
		Swarm: given.GetSwarm() || given.GetAll(), All: given.GetAll(),
	}, nil
}

// checkNew allows a target to be added again with the same location and key, which changes its other settings.
func checkNew(s *store.Snapshot, target *skepv1.BackupTarget) error {
	old, _ := backups.Target(s, target.GetName()) // nil if there is none
	if old != nil && (old.GetLocation() != target.GetLocation() || old.GetRecoveryKey() != target.GetRecoveryKey()) {
		return model.Errorf(model.Exists, "backup target %s exists, with another location or recovery key: choose another name, "+
			"or replace both with `skep volume target move`", target.GetName())
	}
	if all := backups.AllTarget(s); target.GetAll() && all != nil && all.GetName() != target.GetName() {
		return model.Errorf(model.Exists, "backup target %s has --all, and only one can: add that again with --all=false --swarm, "+
			"or remove it", all.GetName())
	}
	return nil
}

// probe creates the marker of a target, unless it has one, and has a node store and delete something in it. It returns a
// warning for each node that cannot use the target. Only one node is sent the credentials of a server.
func (c *Controller) probe(ctx context.Context, s *store.Snapshot, target *skepv1.BackupTarget) (warnings []string, _ error) {
	repo, err := repository(s, target, backups.MarkerPath)
	if err != nil {
		return nil, err
	}
	nodes, local := c.preferredNodes(s, ""), backups.IsDirectory(target.GetLocation())
	check := func(call *skepv1.VolumeCall) []error {
		errs := make([]error, len(nodes))
		var group errgroup.Group
		group.SetLimit(checkNodes)
		for i, n := range nodes {
			group.Go(func() error {
				_, errs[i] = c.ask(ctx, n, call)
				return nil
			})
		}
		_ = group.Wait() // the errors are in errs
		return errs
	}
	call := &skepv1.VolumeCall{Action: skepv1.VolumeCall_CHECK}
	if local {
		call.Repository = repo
	}
	errs := check(call)
	if i := slices.IndexFunc(errs, func(err error) bool { return model.KindOf(err) == model.Denied }); i >= 0 {
		return nil, otherKey(errs[i])
	}
	i := slices.Index(errs, nil)
	isNew := i < 0
	if isNew {
		i = slices.IndexFunc(errs, func(err error) bool { return model.KindOf(err) == model.NotFound })
	}
	if i < 0 {
		return nil, model.Errorf(model.Precondition, "no node can use the target: %w", cmp.Or(errs...))
	}
	if _, err := c.ask(ctx, nodes[i], &skepv1.VolumeCall{Action: skepv1.VolumeCall_CHECK, Repository: repo, Create: true}); err != nil {
		return nil, otherKey(err)
	}
	if local && isNew {
		errs = check(call)
	}
	for _, err := range errs {
		if err != nil {
			warnings = append(warnings, err.Error())
		}
	}
	return warnings, nil
}

func otherKey(err error) error {
	if model.KindOf(err) == model.Denied {
		return model.Errorf(model.Precondition, "%w: pass that key with --key, or choose another location", err)
	}
	return model.Wrap(model.Precondition, err, "write to the target")
}

// preferredNodes returns all nodes in the order in which they are trusted with a repository: the one with an ID, this
// manager, the other managers, and the workers.
func (c *Controller) preferredNodes(s *store.Snapshot, first string) []*api.Node {
	rank := func(n *api.Node) int {
		return slices.Index([]bool{n.GetId() == first, n.GetId() == c.cfg.NodeID, n.GetRole() == api.NodeRole_MANAGER, true}, true)
	}
	return slices.SortedStableFunc(s.Nodes(), func(a, b *api.Node) int { return cmp.Compare(rank(a), rank(b)) })
}

// ask sends a short call to a node, whose name begins the error.
func (c *Controller) ask(ctx context.Context, n *api.Node, call *skepv1.VolumeCall) (*skepv1.VolumeReply, error) {
	if err := transfers.CheckNode(n); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	reply, err := c.cfg.Dial.Call(ctx, n.GetId(), call)
	if err != nil && ctx.Err() != nil {
		err = model.Errorf(model.Internal, "the backup target has not answered within %s: check its address and the network", askTimeout)
	}
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", model.NodeName(n), err)
	}
	return reply, nil
}

// ListBackupTargets implements skepv1.VolumeBackupsServer.
func (c *Controller) ListBackupTargets(ctx context.Context, _ *skepv1.ListBackupTargetsRequest) (*skepv1.ListBackupTargetsResponse, error) {
	s, err := c.users.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	access, err := users.AccessOf(s.Whole(), wire.PrincipalOf(ctx))
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.ListBackupTargetsResponse)
	for _, t := range backups.Targets(s) {
		t.RecoveryKey = ""
		if access.Role != users.Admin {
			t = &skepv1.BackupTarget{Name: t.GetName()}
		}
		resp.Targets = append(resp.Targets, t)
	}
	return resp, nil
}

// RemoveBackupTarget implements skepv1.VolumeBackupsServer.
func (c *Controller) RemoveBackupTarget(ctx context.Context, req *skepv1.RemoveBackupTargetRequest) (*skepv1.BackupTarget, error) {
	var target *skepv1.BackupTarget
	err := c.users.Update(ctx, func(tx *store.Tx) (err error) {
		s := tx.Snapshot()
		if err := backups.CheckName(req.GetName()); err != nil {
			return model.Errorf(model.Invalid, "%w", err)
		}
		target, err = backups.Target(s, req.GetName())
		if err != nil {
			return err
		}
		inventory := backups.Take(s)
		for service := range s.Services() {
			if !backups.Labeled(service) {
				continue
			}
			own, _ := backups.TargetOf(s, service, nil) // nil if it has none
			slots := inventory.SlotsOf(model.NameOf(service))
			isUsed := slices.ContainsFunc(slots, func(slot backups.Slot) bool { return slot.HasLabels && proto.Equal(slot.Target, target) })
			if isUsed || len(slots) == 0 && proto.Equal(own, target) {
				return model.Errorf(model.Precondition, "backup target %s is in use by service %s: change its label %s, or remove %s",
					target.GetName(), model.NameOf(service), backups.TargetLabel, volumespec.BackupLabel)
			}
		}
		for _, status := range backups.List(s) {
			if status.GetTarget() == target.GetName() {
				err = cmp.Or(err, backups.Remove(tx, backups.SeriesOf(status)))
			}
		}
		return cmp.Or(err, backups.RemoveTarget(tx, target))
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	target.RecoveryKey = ""
	return target, nil
}
