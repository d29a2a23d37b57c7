package recovery

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/statebackup"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/restic"
)

// This file reads the state of a lost swarm from a backup target. It writes nothing there.

// Target is a backup target that a user has described.
type Target struct {
	req      *skepv1.RecoverRequest
	identity *age.X25519Identity
}

// NewTarget checks a request, and brings its location and its key into their normal forms.
func NewTarget(req *skepv1.RecoverRequest) (*Target, error) {
	identity, err := age.ParseX25519Identity(req.GetRecoveryKey())
	if err != nil {
		return nil, model.Errorf(model.Invalid, "the key %s", backups.KeyFault(req.GetRecoveryKey()))
	}
	location, err := backups.ParseLocation(req.GetLocation())
	if err != nil {
		return nil, model.Errorf(model.Invalid, "%w", err)
	}
	req.Location, req.RecoveryKey = location, identity.String()
	return &Target{req, identity}, nil
}

// with opens a repository for the duration of f.
func (t *Target) with(ctx context.Context, path string, f func(*restic.Repository) error) (err error) {
	spec := &skepv1.BackupRepository{Location: t.req.GetLocation(), Path: path, Password: backups.Password(t.req.GetRecoveryKey(), path)}
	switch backend, given := backups.BackendOf(spec.GetLocation()), t.req.GetCredentials() != ""; {
	case backend == backups.Directory && given:
		return model.Errorf(model.Invalid, "a directory needs no credentials: leave out --credentials")
	case given:
		if err := backups.ParseCredentials(spec, t.req.GetCredentials()); err != nil {
			return model.Wrap(model.Invalid, err, "read the credentials")
		}
	case backend == backups.S3 || backend == backups.SFTP: // restic would use the node's own identity
		return model.Errorf(model.Invalid, "the target needs credentials: pass --credentials, a file with %s", backups.SecretFormat(backend))
	}
	work, err := os.MkdirTemp("", "skep-restic-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(work)) }()
	repo, err := restic.Open(ctx, spec, work)
	if err != nil {
		return err
	}
	return f(repo)
}

// Saved is a state that a target has.
type Saved struct {
	Snapshot backups.Snapshot
	Info     statebackup.Info
	State    *api.Snapshot
	// Warnings name the newer states that are damaged.
	Warnings []string
	// Writes are those of all generations of its swarm, as far as they have been read.
	Writes []*skepv1.BackupWriter
}

// CheckAccess returns an error unless the key and the credentials open the target.
func (t *Target) CheckAccess(ctx context.Context) error {
	return t.with(ctx, backups.SwarmPath, func(repo *restic.Repository) error {
		_, err := t.states(ctx, repo)
		return err
	})
}

// states returns all snapshots of states; there is at least one.
func (t *Target) states(ctx context.Context, repo *restic.Repository) ([]backups.Snapshot, error) {
	all, err := repo.Snapshots(ctx)
	switch kind := model.KindOf(err); {
	case kind == model.NotFound || err == nil && len(all) == 0:
		return nil, model.Errorf(model.NotFound, "%s has no state of a swarm: check the location. If the target was added without --all and "+
			"--swarm, add it to a new swarm with `skep volume target add --key`, and use `skep volume restore`", t.req.GetLocation())
	case kind == model.Denied:
		return nil, model.Errorf(model.Precondition, "%v: pass the key that `skep volume target add` has written", err)
	case err != nil:
		return nil, model.Errorf(model.Precondition, "read the target: %v", err)
	default:
		return all, nil
	}
}

// NewestState returns the newest state of the swarm and the generation that the request means.
func (t *Target) NewestState(ctx context.Context) (saved *Saved, err error) {
	err = t.with(ctx, backups.SwarmPath, func(repo *restic.Repository) error {
		all, err := t.states(ctx, repo)
		if err != nil {
			return err
		}
		ofSwarm, err := t.statesOfSwarm(ctx, repo, all)
		if err != nil {
			return err
		}
		own, writes, err := t.statesOfGeneration(ofSwarm)
		if err != nil {
			return err
		}
		var warnings []string
		for _, snapshot := range slices.Backward(own) {
			saved, err = t.read(ctx, repo, snapshot)
			if !errors.Is(err, errDamaged) {
				break
			}
			warnings = append(warnings, err.Error())
		}
		if err == nil {
			saved.Warnings, saved.Writes = warnings, writes
		}
		return err
	})
	return saved, err
}

// statesOfSwarm returns those of some snapshots that are of the swarm that the request means.
func (t *Target) statesOfSwarm(ctx context.Context, repo *restic.Repository, all []backups.Snapshot) ([]backups.Snapshot, error) {
	bySwarm := map[string][]backups.Snapshot{}
	for _, s := range all {
		id := backups.SwarmOf(backups.StateWrite(s).GetSwarm())
		if id == "" { // an early version has written it
			saved, err := t.read(ctx, repo, s)
			if errors.Is(err, errDamaged) {
				continue
			} else if err != nil {
				return nil, err
			}
			id = saved.Info.ClusterID
			s.Tags = append(s.Tags, backups.SwarmTag+"="+id)
		}
		bySwarm[id] = append(bySwarm[id], s)
	}
	var lines, matching []string
	for _, id := range slices.Sorted(maps.Keys(bySwarm)) {
		lines = append(lines, fmt.Sprintf("\n  %s, last saved at %s", id, bySwarm[id][len(bySwarm[id])-1].Time.UTC().Format(time.RFC3339)))
		if strings.HasPrefix(id, t.req.GetSwarm()) {
			matching = append(matching, id)
		}
	}
	switch len(matching) {
	case 0:
		return nil, model.Errorf(model.NotFound, "the target has no state of swarm %.64q, but of these:%s",
			t.req.GetSwarm(), strings.Join(lines, ""))
	case 1:
		return bySwarm[matching[0]], nil
	default:
		return nil, model.Errorf(model.Invalid, "the target has the states of several swarms: choose one with --swarm ID:%s",
			strings.Join(lines, ""))
	}
}

var errDamaged = errors.New("is damaged")

func (t *Target) read(ctx context.Context, repo *restic.Repository, s backups.Snapshot) (*Saved, error) {
	var sealed bytes.Buffer
	err := repo.Dump(ctx, s.ID, "/"+backups.SwarmFile, &sealed)
	if err != nil { // it counts as damaged only if it fails again while the target can be read
		if _, err := repo.Snapshots(ctx); err != nil {
			return nil, model.Errorf(model.Precondition, "read the state in snapshot %.8s: %v", s.ID, err)
		}
		sealed.Reset()
		err = repo.Dump(ctx, s.ID, "/"+backups.SwarmFile, &sealed)
	}
	var (
		data  []byte
		plain io.Reader
	)
	if err == nil {
		plain, err = age.Decrypt(&sealed, t.identity)
	}
	if err == nil {
		data, err = io.ReadAll(plain)
	}
	if err != nil {
		return nil, fmt.Errorf("the state of %s in snapshot %.8s %w: %w", s.Time.UTC().Format(time.RFC3339), s.ID, errDamaged, err)
	}
	info, state, err := statebackup.Parse(data)
	return &Saved{Snapshot: s, Info: info, State: state}, cmp.Or(err, ctx.Err())
}
