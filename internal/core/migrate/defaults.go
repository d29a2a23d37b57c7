package migrate

import (
	"io"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/status/notify"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file has the steps that turn safe defaults on. Each keeps what a user has turned off, as far as the state shows it.

// announce adds an event about a setting that a step has changed. stack is "" for a setting of the swarm.
func announce(tx *store.Tx, random io.Reader, stack, text string) error {
	return timeline.Note(tx, random, []*skepv1.Event{{
		Time: timestamppb.New(tx.Now()), Type: "setting-migrated", Level: timeline.Info, Count: 1, Stack: stack, Text: "Upgrade: " + text,
	}})
}

func protectVolumes(tx *store.Tx, random io.Reader, _ int) (bool, error) {
	if volumes.Settings(tx.Snapshot()).GetChosen() {
		return true, nil
	}
	if err := volumes.SetProtection(tx, random, true); err != nil {
		return false, err
	}
	return true, announce(tx, random, "", "services now wait for their data (skep volume protect)")
}

// announceDirectories names the services that a directory now keeps on their node. The leader pins them as it observes
// their tasks.
func announceDirectories(tx *store.Tx, random io.Reader, _ int) (bool, error) {
	const maxNamed = 50
	names := volumes.DirectoryServices(tx.Snapshot())
	if len(names) == 0 {
		return true, nil
	}
	return true, announce(tx, random, "", "services that write to a directory now wait for its node, unless they have skep.stay=false: "+
		phrase.First(maxNamed, names))
}

// holdOversizedData keeps the data out of backups that the limit of 50 GiB has left out, until a user decides about it.
func holdOversizedData(tx *store.Tx, random io.Reader, _ int) (bool, error) {
	return true, backups.RecordOversized(tx, random)
}

// guardGitStacks turns on the safeguards of the connections from before 1.1.0, whose jobs have no level of creation. A
// later connection has had them from the start, so one that lacks any has turned it off.
func guardGitStacks(tx *store.Tx, random io.Reader, limit int) (bool, error) {
	s := tx.Snapshot()
	return each(tx, limit, gitsource.Records().List(s, ""), func(r *skepv1.GitRecord) error {
		hadChoice := rollout.Records().Get(s, r.GetServiceId()).GetCreatedLevel() != 0
		hasAll := r.GetHold() && r.GetRollsBack() && r.GetProtect()
		if hadChoice || hasAll {
			return nil
		}
		stack := r.GetSource().GetStack()
		r.Hold, r.RollsBack, r.Protect = true, true, true
		if err := gitsource.Records().Put(tx, random, stack, r); err != nil {
			return err
		}
		return announce(tx, random, stack, "stack "+stack+" now holds commits that need consent, rolls back failed ones, "+
			"and asks before skep deploy replaces one (skep git hold, skep git set)")
	})
}

// guardRoutes judges releases by their routes, and limits the headers that are taken from trusted proxies. The state does
// not show whether a user has asked for all headers.
func guardRoutes(tx *store.Tx, random io.Reader, _ int) (bool, error) {
	settings := routes.Settings().Get(tx.Snapshot())
	if settings == nil {
		return true, nil
	}
	var changes []string
	if settings.GetOnErrors() == "" {
		settings.OnErrors = routes.FailOnErrors
		changes = append(changes, "a release now fails if its route does (skep https enable --on-errors)")
	}
	if len(settings.GetTrustedProxies()) > 0 && len(settings.GetTrustedHeaders()) == 0 {
		settings.TrustedHeaders = []string{"x-forwarded-proto"}
		changes = append(changes, "X-Forwarded-Proto is now the only trusted header (skep https enable --trusted-header)")
	}
	if len(changes) == 0 {
		return true, nil
	}
	for _, text := range changes {
		if err := announce(tx, random, "", text); err != nil {
			return false, err
		}
	}
	return true, routes.Settings().Put(tx, random, settings)
}

func enableAutoPrune(tx *store.Tx, random io.Reader, _ int) (bool, error) {
	if _, chosen := imagecopies.AutoPrune(tx.Snapshot()); chosen {
		return true, nil
	}
	if err := imagecopies.SetAutoPrune(tx, random, true); err != nil {
		return false, err
	}
	return true, announce(tx, random, "", "nodes that are low on space now remove unneeded images (skep disk auto-prune)")
}

// notifyDeployments makes targets get the results of future deployments.
func notifyDeployments(tx *store.Tx, random io.Reader, limit int) (bool, error) {
	s := tx.Snapshot()
	return each(tx, limit, notify.Records().List(s, ""), func(r *skepv1.NotifyRecord) error {
		target := r.GetTarget()
		onlyHeartbeats := target.GetUrl() == ""
		if onlyHeartbeats || target.Deployments != nil {
			return nil
		}
		notify.StartDeployments(r, s, tx.Now())
		target.Deployments = new(true)
		if err := notify.Records().Put(tx, random, target.GetName(), r); err != nil {
			return err
		}
		return announce(tx, random, "", "notification target "+target.GetName()+" now gets the results of deployments (skep notify set)")
	})
}
