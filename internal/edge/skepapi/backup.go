package skepapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// maxBackup bounds what a restore reads, in bytes.
const maxBackup = 4 << 30

// imageTimeout bounds the restore of one image.
const imageTimeout = 6 * time.Hour

// Backups backs up and restores the swarm.
type Backups interface {
	// Backup returns the whole state of the swarm, unencrypted: everything acknowledged
	// before the call or, if stale is set, this manager's local copy.
	Backup(ctx context.Context, stale bool) ([]byte, error)
	// StoreBackup writes an extra backup beside this manager's daily ones, and returns its path; "" if it makes none.
	StoreBackup(ctx context.Context) (string, error)
	// Restore makes this node, which must be in no swarm, the only manager of a swarm that
	// is restored from a backup.
	Restore(ctx context.Context, data []byte, req client.RestoreOptions) (client.Restored, error)
	// Recover reads a target and, unless that is a dry run, makes this node the only manager of the swarm that it has.
	// isUser is set if the caller's access ends with the node's current swarm.
	Recover(ctx context.Context, req *skepv1.RecoverRequest, isUser bool) (*skepv1.RecoveryPlan, error)
}

func (a *API) backupEndpoints() []Endpoint {
	return []Endpoint{
		{
			Pattern: "POST /skep/v1/backup", Role: users.Admin, Produces: "application/octet-stream", Handler: a.createBackup,
			Summary: "created a backup",
			Doc:     "Returns the swarm's state, encrypted with age.",
			Query: []Param{
				{"recipient", List, "The age public keys to encrypt to. Required."},
				{"stale", Boolean, "Use this manager's local copy, which works without a quorum."},
			},
		},
		{
			Pattern: "POST /skep/v1/backup/local", Role: users.Admin, Response: reflect.TypeFor[client.StoredBackup](), Handler: a.storeBackup,
			Summary: "stored a backup on a manager",
			Doc:     "Writes an extra backup of the swarm's state beside this manager's daily ones, if it has a backup key.",
		},
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/backup/targets", Role: users.Admin,
			Summary: "requested a backup of the swarm",
			Doc:     "Asks for an extra backup of the swarm's state on each target that stores the daily ones, and returns these targets.",
		}, skepv1.NewVolumeBackupsClient, skepv1.VolumeBackupsClient.RequestSwarmBackup, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/backup/all", Role: users.Admin,
			Summary: "requested backups of all data",
			Doc:     "Asks for a backup of every volume and directory that is covered.",
		}, skepv1.NewVolumeBackupsClient, skepv1.VolumeBackupsClient.RequestAllBackups, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/backup/dismiss", Role: users.Admin,
			Summary: "dismissed the data without a backup",
			Doc:     "Ends the report of the volumes and directories that have no backup now, and returns them.",
		}, skepv1.NewVolumeBackupsClient, skepv1.VolumeBackupsClient.DismissPlaces, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/backup/delete", Role: users.Admin, Timeout: nodeTimeout,
			Summary: "deleted the backups of a removed service",
			Doc:     "Deletes the backups of a service that was removed.",
		}, skepv1.NewVolumeBackupsClient, skepv1.VolumeBackupsClient.DeleteBackups, func(r *http.Request, req *skepv1.DeleteBackupsRequest) {
			authz.SetObject(r.Context(), req.GetService())
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/backup/prune", Role: users.Admin, Timeout: imageTimeout,
			Summary: "pruned the backups",
			Doc:     "Deletes expired backups without making a new one first.",
		}, skepv1.NewVolumeBackupsClient, skepv1.VolumeBackupsClient.PruneBackups, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/backup/claim", Role: users.Admin,
			Summary: "began a new generation of the swarm",
			Doc:     "Begins a new generation of the swarm, which makes it the one that a recovery chooses.",
		}, skepv1.NewVolumeBackupsClient, skepv1.VolumeBackupsClient.ClaimBackups, nil),
		handle(Endpoint{
			Pattern: "POST /skep/v1/recovery", Role: users.Admin, AnyNode: true, MaxBody: mediumBody,
			Summary: "began a recovery from a backup target",
			Doc:     "Reads a backup target, and makes this node the only manager of the swarm that it has. Its services wait for their data.",
		}, a.recoverSwarm),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/recovery/continue", Role: users.Admin, Timeout: imageTimeout, Audit: httpapi.AuditNothing,
			Doc: "Restores the next image of a recovery, or starts its next restores of data, and returns its state.",
		}, skepv1.NewVolumeBackupsClient, skepv1.VolumeBackupsClient.ContinueRecovery, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/recovery/skip", Role: users.Admin,
			Summary: "skipped the restore of",
			Doc:     "Lets services start without data that the recovery has not restored.",
		}, skepv1.NewVolumeBackupsClient, skepv1.VolumeBackupsClient.SkipRestore, func(r *http.Request, req *skepv1.SkipRestoreRequest) {
			authz.SetObject(r.Context(), req.GetName())
		}),
		{
			Pattern: "POST /skep/v1/restore", Role: users.Admin, AnyNode: true, Consumes: "application/octet-stream",
			Response: reflect.TypeFor[client.Restored](), Handler: a.restoreBackup,
			Summary: "restored a backup",
			Doc:     "Makes this node, which must be in no swarm, the only manager of the swarm in a decrypted backup.",
			Query: []Param{
				{"listen", String, "As `--listen-addr` of `docker swarm init`."},
				{"advertise", String, "As `--advertise-addr`."},
				{"datapath", String, "As `--data-path-addr`."},
				{"alone", Boolean, "Remove the workers as well."},
			},
		},
	}
}

func errNoBackups() error {
	return model.Errorf(model.Unimplemented, "this daemon stores no swarm, so it cannot make or restore backups")
}

// createBackup responds with a backup encrypted to the recipients. The backup never leaves this process unencrypted.
func (a *API) createBackup(w http.ResponseWriter, r *http.Request) error {
	if a.Backups == nil {
		return errNoBackups()
	}
	query := r.URL.Query()
	recipients := make([]age.Recipient, 0, len(query["recipient"]))
	for _, text := range query["recipient"] {
		recipient, err := age.ParseX25519Recipient(text)
		if err != nil {
			return model.Errorf(model.Invalid, "recipient %q is not an age public key (age1...)", text)
		}
		recipients = append(recipients, recipient)
	}
	if len(recipients) == 0 {
		return model.Errorf(model.Invalid, "a backup holds every secret of the swarm, so it must be encrypted: name at least one recipient")
	}
	data, err := a.Backups.Backup(r.Context(), httpapi.Bool(r, "stale"))
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	sealed, err := age.Encrypt(w, recipients...)
	if err != nil {
		return err
	}
	// A truncated backup fails to decrypt: each chunk and the end are authenticated.
	if _, err := sealed.Write(data); err != nil {
		return err
	}
	return sealed.Close()
}

func (a *API) storeBackup(w http.ResponseWriter, r *http.Request) error {
	if a.Backups == nil {
		return errNoBackups()
	}
	file, err := a.Backups.StoreBackup(r.Context())
	if err != nil {
		return err
	}
	authz.SetChange(r.Context(), file)
	return httpapi.WriteJSON(w, http.StatusOK, client.StoredBackup{File: file})
}

func (a *API) recoverSwarm(r *http.Request, req *skepv1.RecoverRequest) (*skepv1.RecoveryPlan, error) {
	if a.Backups == nil {
		return nil, errNoBackups()
	}
	if _, err := backups.ParseLocation(req.GetLocation()); err != nil { // it may have a password
		authz.SetChange(r.Context(), "")
	}
	return a.Backups.Recover(r.Context(), req, authz.CallerOf(r.Context()).User != "")
}

func (a *API) restoreBackup(w http.ResponseWriter, r *http.Request) error {
	if a.Backups == nil {
		return errNoBackups()
	}
	data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBackup))
	if err != nil {
		if _, large := errors.AsType[*http.MaxBytesError](err); large {
			return httpapi.Errorf(http.StatusRequestEntityTooLarge, "the backup is larger than %d bytes", maxBackup)
		}
		return fmt.Errorf("read backup: %w", err)
	}
	query := r.URL.Query()
	restored, err := a.Backups.Restore(r.Context(), data, client.RestoreOptions{
		ListenAddr: query.Get("listen"), AdvertiseAddr: query.Get("advertise"),
		DataPathAddr: query.Get("datapath"), Alone: httpapi.Bool(r, "alone"),
	})
	if err != nil {
		return err
	}
	authz.SetChange(r.Context(), "backup of "+restored.CreatedAt.UTC().Format(time.RFC3339)+"; "+strings.Join(restored.Warnings, "; "))
	return httpapi.WriteJSON(w, http.StatusOK, restored)
}
