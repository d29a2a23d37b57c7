// Package autoupdate decides when a service with the label skep.follow is updated to the image that its tag now names.
// Each such service has a record with the time of the last check and the digests that were rolled back.
//
// The functions read an immutable snapshot and keep no state. Package control/follower asks the registries and writes
// the updates.
package autoupdate

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/cron"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// Author is the author of the revisions that following a tag creates.
const Author = "follow"

// maxRolledBack bounds the digests that a record remembers.
const maxRolledBack = 20

// stackImageLabel holds the image as a compose file names it.
const stackImageLabel = "com.docker.stack.image"

// Records declares the records, by service ID. A scoped snapshot has none.
func Records() store.Collection[*skepv1.FollowRecord] {
	return store.Collection[*skepv1.FollowRecord]{Kind: model.FollowKind, Description: "the last check of a tag that a service follows"}
}

// Follows reports whether a service has the label.
func Follows(spec *api.ServiceSpec) bool {
	return spec.GetAnnotations().GetLabels()[workload.FollowLabel] != ""
}

func imageOf(spec *api.ServiceSpec) string { return spec.GetTask().GetContainer().GetImage() }

// Tag returns the image of a service with its tag and without a digest, or "" if it is named only by a digest.
func Tag(spec *api.ServiceSpec) string {
	name, _, pinned := strings.Cut(imageOf(spec), "@")
	named, err := reference.ParseNormalizedNamed(name)
	if err != nil || pinned && reference.IsNameOnly(named) {
		return ""
	}
	return reference.FamiliarString(reference.TagNameOnly(named))
}

// CheckLabel validates the value of the label.
func CheckLabel(value string) error {
	if _, err := cron.Parse(value, ""); err != nil {
		return fmt.Errorf("label %s=%s: %w", workload.FollowLabel, value, err)
	}
	return nil
}

// Check refuses the label on a service that cannot follow a tag.
func Check(spec *api.ServiceSpec) error {
	switch {
	case !Follows(spec):
		return nil
	case Tag(spec) == "":
		return errors.New("label " + workload.FollowLabel + " needs an image with a tag: write NAME:TAG")
	case model.IsJob(spec) && !workload.Scheduled(spec):
		return fmt.Errorf("label %s has no effect on a job without %s: add a schedule, or remove the label",
			workload.FollowLabel, workload.ScheduleLabel)
	default:
		return nil
	}
}

// KeepImage gives an update the image that a service has followed its tag to, if the update has no digest or only
// repeats the one in an unchanged compose file. A redeployment would otherwise undo the followed updates.
func KeepImage(old, spec *api.ServiceSpec) {
	followsSameTag := Follows(old) && Follows(spec) && Tag(spec) != "" && Tag(old) == Tag(spec)
	if !followsSameTag || imagecopies.Digest(imageOf(old)) == "" {
		return
	}
	digest, inFile := imagecopies.Digest(imageOf(spec)), spec.GetAnnotations().GetLabels()[stackImageLabel]
	if digest != "" && (digest != imagecopies.Digest(inFile) || inFile != old.GetAnnotations().GetLabels()[stackImageLabel]) {
		return
	}
	spec.GetTask().GetContainer().Image = imageOf(old)
	if platforms := old.GetTask().GetPlacement().GetPlatforms(); len(platforms) > 0 {
		if spec.GetTask().GetPlacement() == nil {
			spec.Task.Placement = new(api.Placement)
		}
		spec.Task.Placement.Platforms = platforms
	}
}

// Plan is the result of Decide.
type Plan struct {
	// Record is the record that the service should have; nil for none.
	Record *skepv1.FollowRecord
	// Ask is set if the registry is to be asked for Record.Tag now. Pass its answer to Answer.
	Ask bool
	// Next is when to ask next, by the wall clock; zero if that is unknown.
	Next time.Time
}

// Decide returns whether to check the tag of a service at a time of the leader's wall clock. service may be nil. A check
// that is due during an update waits for it.
func Decide(s *store.Snapshot, service *api.Service, clock time.Time) Plan {
	spec := service.GetSpec()
	schedule, err := cron.Parse(spec.GetAnnotations().GetLabels()[workload.FollowLabel], "")
	if err != nil || Check(spec) != nil {
		return Plan{}
	}
	r := Records().Get(s.Whole(), service.GetId())
	if r.GetTag() != Tag(spec) {
		r = &skepv1.FollowRecord{Tag: Tag(spec)}
	}
	changed := r.GetSchedule() != "" && r.GetSchedule() != schedule.String()
	if changed || r.GetChecked() == nil || r.GetChecked().AsTime().After(clock) { // after a wrong clock, one more check does no harm
		r.Checked = timestamppb.New(clock)
	}
	r.Schedule = schedule.String()
	if r.GetDigest() != "" && r.GetDigest() == imagecopies.Digest(imageOf(spec)) {
		r.Error = "" // a user has deployed it
	}
	next := schedule.Next(schedule.Align(r.GetChecked().AsTime()))
	if next.IsZero() || next.After(clock) {
		return Plan{Record: r, Next: next}
	}
	return Plan{Record: r, Ask: !Busy(service)}
}

// Busy reports whether an update or a rollback of a service is in progress or paused.
func Busy(service *api.Service) bool {
	return rollout.InProgress(service) && !model.IsJob(service.GetSpec()) // older leaders never completed the rollback of a job
}

// Answer records in r the digest that the registry returned at a time, or its error. It returns the image to update the
// service to, or "" for none.
func Answer(s *store.Snapshot, service *api.Service, r *skepv1.FollowRecord, clock time.Time, digest string, failure error) string {
	r.Checked, r.Digest, r.Error = timestamppb.New(clock), digest, ""
	r.RolledBack = rolledBack(r.GetRolledBack(), history.Of(s, service.GetId()))
	switch {
	case failure != nil:
		r.Digest, r.Error = "", fmt.Sprintf("the registry did not resolve %s: %.500s", r.GetTag(), failure)
		return ""
	case digest == imagecopies.Digest(imageOf(service.GetSpec())) || slices.Contains(r.GetRolledBack(), digest):
		return ""
	default:
		return r.GetTag() + "@" + digest
	}
}

// rolledBack adds to known the digests that a service has left by a rollback, and removes those that it has returned to.
func rolledBack(known []string, revisions []history.Revision) []string {
	var earlier []string
	for _, r := range slices.Backward(revisions) {
		digest := imagecopies.Digest(imageOf(r.Spec))
		known = slices.DeleteFunc(known, func(d string) bool { return d == digest })
		n := len(earlier)
		replacesImage := n > 0 && earlier[n-1] != digest && earlier[n-1] != ""
		isRollback := r.Who == history.AutomaticRollback || slices.Contains(earlier, digest)
		if replacesImage && r.Who != Author && isRollback {
			known = append([]string{earlier[n-1]}, known...)
		}
		earlier = append(earlier, digest)
	}
	return known[:min(len(known), maxRolledBack)]
}

// Notes describes how a service follows its tag, for `skep explain`.
func Notes(s *store.Snapshot, service *api.Service, clock time.Time) []string {
	p := Decide(s, service, clock)
	if p.Record == nil {
		return nil
	}
	note := "it follows the tag " + p.Record.GetTag()
	switch {
	case !p.Next.IsZero():
		note += ": the next check is at " + p.Next.UTC().Format(time.DateTime) + " UTC"
	case Busy(service):
		note += ": the check that is due waits for the update to end"
	}
	switch r := p.Record; {
	case r.GetError() != "":
		return []string{note, "the last check changed nothing: " + r.GetError()}
	case slices.Contains(r.GetRolledBack(), r.GetDigest()) && r.GetDigest() != imagecopies.Digest(imageOf(service.GetSpec())):
		return []string{note, fmt.Sprintf("the tag names %.19s, which was rolled back and is not tried again", r.GetDigest())}
	default:
		return []string{note}
	}
}
