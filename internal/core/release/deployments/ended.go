package deployments

import (
	"cmp"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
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

// Fail ends the updates of a running deployment. The caller stores it, and it remains the stack's record. Without a
// failure, they have succeeded.
func Fail(tx *store.Tx, d *skepv1.Deployment, failures ...*Failure) {
	if d.GetEnded() != nil {
		return
	}
	AddFailures(d, failures...)
	d.Error, d.Ended, d.Waiting, d.Phase = bounded(Text(failures...)), timestamppb.New(tx.Now()), "", Awaiting
	for _, service := range d.GetServices() {
		service.Images, service.Volumes, service.Constraints, service.Reason = nil, nil, nil, ""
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
	return Cancel(tx, random, d, nil)
}

// Cancel removes the record of a deployment, which may be nil, and keeps its result. If it is running, it ends with a
// failure, unless that is nil.
func Cancel(tx *store.Tx, random io.Reader, d *skepv1.Deployment, why *Failure) error {
	if d == nil {
		return nil
	}
	if why != nil {
		Stop(d, Stopped)
		Fail(tx, d, why)
	} else {
		Fail(tx, d)
	}
	if err := RemoveParts(tx, d); err != nil {
		return err
	}
	if err := keepResult(tx, random, d); err != nil {
		return err
	}
	return tx.Remove(model.Resources, Records().Resource(tx.Snapshot(), d.GetStack()).GetId())
}

// keepResult adds a deployment to those that have ended, or replaces it there.
func keepResult(tx *store.Tx, random io.Reader, d *skepv1.Deployment) error {
	list := ended().Get(tx.Snapshot(), d.GetStack()).GetDeployments()
	if at := slices.IndexFunc(list, func(other *skepv1.Deployment) bool { return other.GetId() == d.GetId() }); at >= 0 {
		list[at] = d
	} else {
		list = append(list, d)
	}
	results := &skepv1.EndedDeployments{Deployments: list[max(0, len(list)-keptEnded):]}
	for len(results.GetDeployments()) > 1 && proto.Size(results) > maxRecordBytes {
		results.Deployments = results.GetDeployments()[1:]
	}
	return ended().Put(tx, random, d.GetStack(), results)
}

// Save stores a deployment that Find has returned.
func Save(tx *store.Tx, random io.Reader, d *skepv1.Deployment) error {
	if Records().Get(tx.Snapshot(), d.GetStack()).GetId() == d.GetId() {
		return Put(tx, random, d)
	}
	return keepResult(tx, random, d)
}

// Canceled returns the failure for Cancel. how says what a user did.
func Canceled(who, how string) *Failure {
	return NewFailure(CodeCanceled, "", model.CallerName(who), how)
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
	return slices.Concat(ids, expiredHistories(s, now, age), expiredParts(s, now, age))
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
