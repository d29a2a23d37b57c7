package deployments

import (
	"cmp"
	"io"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file ends deployments, and keeps their results for the clients that follow them. These are in a resource of their
// own.

// keptEnded is the number of results that are kept for a stack.
const keptEnded = 4

func ended() store.Collection[*skepv1.EndedDeployments] {
	return store.Collection[*skepv1.EndedDeployments]{Kind: model.EndedDeploymentsKind, Description: "the last deployments of a stack"}
}

// Find returns a deployment of a stack that is running or has ended recently, or nil. The caller owns it.
func Find(s *store.Snapshot, stack, id string) *skepv1.Deployment {
	for _, d := range append(ended().Get(s, stack).GetDeployments(), Records().Get(s, stack)) {
		if d != nil && d.GetId() == id {
			return d
		}
	}
	return nil
}

// Version returns a number that changes whenever the result of Find for a stack does.
func Version(s *store.Snapshot, stack string) uint64 {
	return max(Records().Resource(s, stack).GetMeta().GetVersion().GetIndex(), ended().Resource(s, stack).GetMeta().GetVersion().GetIndex())
}

// Fail ends a running deployment with a reason. The caller stores it, and it remains the stack's record.
func Fail(tx *store.Tx, d *skepv1.Deployment, reason string) {
	if d.GetEnded() != nil {
		return
	}
	d.Error, d.Ended, d.Waiting = bounded(reason), timestamppb.New(tx.Now()), ""
	for _, service := range d.GetServices() {
		service.Definition, service.Images, service.Volumes, service.Constraints = nil, nil, nil, nil
	}
}

// Stop notes that a running deployment, which may be nil, is about to end without a verdict on its services. The first
// state stays.
func Stop(d *skepv1.Deployment, state State) {
	if d != nil && d.GetEnded() == nil {
		d.Stopped = cmp.Or(d.GetStopped(), state)
	}
}

// Succeed ends a deployment that has deployed all its services, and keeps only its result.
func Succeed(tx *store.Tx, random io.Reader, d *skepv1.Deployment) error {
	var names []string
	for _, service := range d.GetServices() {
		names = append(names, service.GetName())
	}
	if err := history.CompleteDeployment(tx, d.GetStack(), d.GetDigest(), names); err != nil {
		return err
	}
	return Cancel(tx, random, d, "")
}

// Cancel removes the record of a deployment, which may be nil, and keeps its result. If it is running, reason is its
// error.
func Cancel(tx *store.Tx, random io.Reader, d *skepv1.Deployment, reason string) error {
	if d == nil {
		return nil
	}
	if reason != "" {
		Stop(d, Stopped)
	}
	Fail(tx, d, reason)
	if err := keepResult(tx, random, d); err != nil {
		return err
	}
	return tx.Remove(model.Resources, Records().Resource(tx.Snapshot(), d.GetStack()).GetId())
}

func keepResult(tx *store.Tx, random io.Reader, d *skepv1.Deployment) error {
	list := append(ended().Get(tx.Snapshot(), d.GetStack()).GetDeployments(), d)
	return ended().Put(tx, random, d.GetStack(), &skepv1.EndedDeployments{Deployments: list[max(0, len(list)-keptEnded):]})
}

// Canceled returns the reason for Cancel. how says what a user did.
func Canceled(who, how string) string {
	return "the deployment was canceled, because " + model.CallerName(who) + " " + how
}

// Expired returns the IDs of the resources that are no longer needed: results that are older than an age, and deployments
// that failed before that if their stacks have no services.
func Expired(s *store.Snapshot, now time.Time, age time.Duration) (ids []string) {
	for _, d := range All(s) {
		if d.Error != "" && now.Sub(d.Ended) > age && !hasServices(s, d.Stack) {
			ids = append(ids, Records().Resource(s, d.Stack).GetId())
		}
	}
	for r := range s.Below(model.EndedDeploymentsKind) {
		if r.GetKind() == model.EndedDeploymentsKind && now.Sub(r.GetMeta().GetUpdatedAt().AsTime()) > age {
			ids = append(ids, r.GetId())
		}
	}
	return append(ids, expiredHistories(s, now, age)...)
}

// Expire removes the resources that are Expired.
func Expire(tx *store.Tx, age time.Duration) error {
	for _, id := range Expired(tx.Snapshot(), tx.Now(), age) {
		if err := tx.Remove(model.Resources, id); err != nil {
			return err
		}
	}
	return nil
}

func hasServices(s *store.Snapshot, stack string) bool {
	for range s.ServicesOfStack(stack) {
		return true
	}
	return false
}
