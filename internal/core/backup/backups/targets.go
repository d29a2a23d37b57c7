package backups

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"regexp"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// The repositories of a target, besides those of slots.
const (
	// MarkerPath is an empty repository. It shows that a directory is mounted, and that the recovery key is the right one.
	MarkerPath = "skep-target"
	// SwarmPath holds the swarm's own backups.
	SwarmPath = "swarm"
)

// Password derives the password of the repository with a path.
func Password(recoveryKey, path string) string {
	mac := hmac.New(sha256.New, []byte(recoveryKey))
	_, _ = mac.Write([]byte(path)) // a hash does not fail
	return hex.EncodeToString(mac.Sum(nil))
}

func targets() store.Collection[*skepv1.BackupTarget] {
	return store.Collection[*skepv1.BackupTarget]{Kind: model.BackupTargetKind, Description: "where backups of volumes are stored"}
}

// LacksRestic is the name of the nodespec.Lack of a node whose restic is too old. It matters once the swarm has a target.
const LacksRestic = "restic"

// Targets returns all targets by name, with their keys, whatever the snapshot's scope.
func Targets(s *store.Snapshot) []*skepv1.BackupTarget { return targets().List(s.Whole(), "") }

// Target returns the target with a name, or the only one for "".
func Target(s *store.Snapshot, name string) (*skepv1.BackupTarget, error) {
	all := Targets(s)
	var names []string
	for _, t := range all {
		if strings.EqualFold(t.GetName(), name) || name == "" && len(all) == 1 {
			return t, nil
		}
		names = append(names, t.GetName())
	}
	switch {
	case len(all) == 0:
		return nil, model.Errorf(model.NotFound, "the swarm has no backup target: an admin adds one with `skep volume target add`")
	case name == "":
		return nil, model.Errorf(model.Invalid, "the swarm has several backup targets: name one of %s", strings.Join(names, ", "))
	default:
		return nil, model.Errorf(model.NotFound, "backup target %q not found: the swarm has %s", name, strings.Join(names, ", "))
	}
}

// PutTarget stores a target.
func PutTarget(tx *store.Tx, random io.Reader, t *skepv1.BackupTarget) error {
	return targets().Put(tx, random, t.GetName(), t)
}

// RemoveTarget deletes a stored target.
func RemoveTarget(tx *store.Tx, t *skepv1.BackupTarget) error {
	return tx.Remove(model.Resources, targets().Resource(tx.Snapshot(), t.GetName()).GetId())
}

// TargetOf returns the target of a slot's backups. A slot whose labels name none keeps the one that it began with, and
// begins with that of --all.
func TargetOf(s *store.Snapshot, service *api.Service, status *skepv1.BackupStatus) (*skepv1.BackupTarget, error) {
	name := service.GetSpec().GetAnnotations().GetLabels()[TargetLabel]
	if t, err := Target(s, status.GetTarget()); name == "" && err == nil {
		return t, nil
	}
	if all := AllTarget(s); name == "" && all != nil {
		return all, nil
	}
	return Target(s, name)
}

var validName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_-]{0,62}$`)

// CheckName checks the name of a target.
func CheckName(name string) error {
	if !validName.MatchString(name) {
		return errors.New("the name of a backup target has up to 63 letters, digits, - and _")
	}
	return nil
}
