package migrate

import (
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/core/warning"
)

// This file has the steps that change the shape of records.

// heartbeatKind is the kind of the marker that settleHeartbeat reads.
const heartbeatKind = "skep.heartbeat"

// settleHeartbeat gives Skep's heartbeat period to a swarm that has never configured one. Early versions stored Docker's
// five seconds for that. Later ones marked the swarms whose period counts as it is.
func settleHeartbeat(tx *store.Tx, _ io.Reader, _ int) (bool, error) {
	const unset = 5 * time.Second
	stored := tx.Snapshot().Cluster()
	marker, _ := tx.Snapshot().OnlyOf(heartbeatKind)
	if marker != nil || stored.GetSpec().GetDispatcher().GetHeartbeatPeriod().AsDuration() != unset {
		return true, nil
	}
	c := model.Clone(stored)
	c.Spec.Dispatcher.HeartbeatPeriod = durationpb.New(nodespec.DefaultHeartbeat)
	return true, tx.Update(c)
}

// storeRollouts stores a record for each service that has only Docker's update status.
func storeRollouts(tx *store.Tx, _ io.Reader, limit int) (bool, error) {
	s := tx.Snapshot()
	return each(tx, limit, slices.Collect(s.Services()), func(stored *api.Service) error {
		service := model.Clone(stored)
		if err := rollout.Save(tx, service, rollout.Of(s, stored)); err != nil {
			return err
		}
		if proto.Equal(service.GetUpdateStatus(), stored.GetUpdateStatus()) {
			return nil
		}
		return tx.Update(service)
	})
}

// storeLeftServices stores which services of a git stack are not in its files. Before 1.2.0, only the notes of the last
// commit named them.
func storeLeftServices(tx *store.Tx, random io.Reader, limit int) (bool, error) {
	s := tx.Snapshot()
	return each(tx, limit, gitsource.Records().List(s, ""), func(r *skepv1.GitRecord) error {
		if r.GetLeft() != nil {
			return nil
		}
		stack := r.GetSource().GetStack()
		r.Left = new(skepv1.LeftServices)
		for service := range s.ServicesOfStack(stack) {
			namesService := func(w *skepv1.Warning) bool {
				return w.GetCode() == string(warning.ServiceLeft) && strings.Contains(w.GetText(), " "+model.NameOf(service)+" is not in the files")
			}
			if slices.ContainsFunc(r.GetStatus().GetWarnings(), namesService) {
				r.Left.Services = append(r.Left.Services, &skepv1.LeftService{Id: service.GetId()})
			}
		}
		return gitsource.Records().Put(tx, random, stack, r)
	})
}

// removeReleaseDefaults removes the record by which a swarm of 1.2.0 chose between old and new defaults.
func removeReleaseDefaults(tx *store.Tx, _ io.Reader, _ int) (bool, error) {
	choice, _ := tx.Snapshot().OnlyOf("skep.release-defaults")
	if choice == nil {
		return true, nil
	}
	return true, tx.Remove(model.Resources, choice.GetId())
}
