package deployments

import (
	"cmp"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file stores the summaries, which describe a deployment from before its build until its verdict.

const (
	// KeptSummaries is the number of summaries of each stack.
	KeptSummaries = 20
	// MaxSummaryBytes bounds the size of each.
	MaxSummaryBytes = 2 << 10
	// maxWithoutServices bounds the stacks that have summaries and no services.
	maxWithoutServices = 100
	keyBytes           = 32
)

// Histories declares the summaries, by stack.
func Histories() store.Collection[*skepv1.DeploymentHistory] {
	return store.Collection[*skepv1.DeploymentHistory]{Kind: model.DeploymentHistoryKind, Description: "shown by skep deployments"}
}

// Summaries returns those of a stack, the newest first. They have the keys of their logs, so users get only [Public] ones.
func Summaries(s *store.Snapshot, stack string) []*skepv1.DeploymentSummary {
	return Histories().Get(s, stack).GetSummaries()
}

// IsLastChange reports whether no later deployment in a stack's summaries has changed a service.
func IsLastChange(summaries []*skepv1.DeploymentSummary, d *skepv1.DeploymentSummary) bool {
	return !slices.ContainsFunc(summaries, func(other *skepv1.DeploymentSummary) bool { return other.GetRevision() > d.GetRevision() })
}

// AllSummaries returns those of all stacks in a snapshot's scope, ordered by stack.
func AllSummaries(s *store.Snapshot) (all []*skepv1.DeploymentSummary) {
	for _, h := range Histories().List(s, "") {
		all = append(all, h.GetSummaries()...)
	}
	return all
}

// SummaryOf returns the summary with an ID, or nil. The caller owns it.
func SummaryOf(s *store.Snapshot, stack, id string) *skepv1.DeploymentSummary {
	list := Summaries(s, stack)
	if at := indexOf(list, id); at >= 0 {
		return list[at]
	}
	return nil
}

// LastSuccess returns the newest summary of a stack's successful deployments, or nil.
func LastSuccess(s *store.Snapshot, stack string) *skepv1.DeploymentSummary {
	for _, d := range Summaries(s, stack) {
		if d.GetState() == Deployed {
			return d
		}
	}
	return nil
}

func indexOf(list []*skepv1.DeploymentSummary, id string) int {
	return slices.IndexFunc(list, func(d *skepv1.DeploymentSummary) bool { return d.GetId() == id })
}

// Public returns a summary as a user may see it. Errors and warnings can quote the output of builds and tasks.
func Public(d *skepv1.DeploymentSummary, isOperator bool) *skepv1.DeploymentSummary {
	d = proto.CloneOf(d)
	d.LogKey = nil
	if !isOperator {
		d.Error, d.Warnings, d.LogError, d.Failure = "", nil, "", Summarize(d.GetFailure())
	}
	return d
}

// RevealAdvice puts the values of stored variables into the commands that a summary from Public advises.
func RevealAdvice(s *store.Snapshot, d *skepv1.DeploymentSummary) {
	variables.Reveal(s, d.GetStack(), &d.Error)
	for i := range d.GetWarnings() {
		variables.Reveal(s, d.GetStack(), &d.Warnings[i])
	}
}

// newSummary returns a summary that is not stored yet.
func newSummary(tx *store.Tx, random io.Reader, stack, id, who string) (*skepv1.DeploymentSummary, error) {
	key := make([]byte, keyBytes)
	if _, err := io.ReadFull(random, key); err != nil {
		return nil, model.Wrap(model.Internal, err, "generate the key of a log")
	}
	return &skepv1.DeploymentSummary{Id: id, Stack: stack, Who: who, State: Preparing, Started: timestamppb.New(tx.Now()), LogKey: key}, nil
}

// PutSummary stores a summary, unless it is unchanged. A new one displaces the oldest that has ended.
func PutSummary(tx *store.Tx, random io.Reader, d *skepv1.DeploymentSummary) error {
	return putSummaryInto(tx, random, Summaries(tx.Snapshot(), d.GetStack()), d)
}

// putAsNewest is PutSummary, but also moves an existing summary to the front.
func putAsNewest(tx *store.Tx, random io.Reader, d *skepv1.DeploymentSummary) error {
	isSame := func(other *skepv1.DeploymentSummary) bool { return other.GetId() == d.GetId() }
	return putSummaryInto(tx, random, slices.DeleteFunc(Summaries(tx.Snapshot(), d.GetStack()), isSame), d)
}

func putSummaryInto(tx *store.Tx, random io.Reader, list []*skepv1.DeploymentSummary, d *skepv1.DeploymentSummary) error {
	fit(d)
	switch at := indexOf(list, d.GetId()); {
	case at < 0:
		list = slices.Insert(list, 0, d)
	case proto.Equal(list[at], d):
		return nil
	default:
		list[at] = d
	}
	if len(list) > KeptSummaries {
		at := expendable(list)
		list = slices.Delete(list, at, at+1)
	}
	h := cmp.Or(Histories().Get(tx.Snapshot(), d.GetStack()), new(skepv1.DeploymentHistory))
	h.Summaries = list
	return Histories().Put(tx, random, d.GetStack(), h)
}

// expendable returns the index of the oldest summary that is neither being deployed nor the last success.
func expendable(list []*skepv1.DeploymentSummary) int {
	serving := slices.IndexFunc(list, func(d *skepv1.DeploymentSummary) bool { return d.GetState() == Deployed })
	for at := len(list) - 1; at > 0; at-- {
		if at != serving && list[at].GetState() != Deploying {
			return at
		}
	}
	return len(list) - 1
}

// fit shortens a summary to MaxSummaryBytes. The log has the whole texts.
func fit(d *skepv1.DeploymentSummary) {
	const maxWarning, minError = 300, 400
	for i, text := range d.GetWarnings() {
		d.Warnings[i] = shorten(text, maxWarning)
	}
	excess := func() int { return proto.Size(d) - MaxSummaryBytes }
	for excess() > 0 && len(d.GetWarnings()) > 0 {
		d.Warnings = d.GetWarnings()[:len(d.GetWarnings())-1]
	}
	d.Error = shorten(d.GetError(), max(minError, len(d.GetError())-excess()))
	for excess() > 0 && len(d.GetRolledBack()) > 1 {
		d.RolledBack = d.GetRolledBack()[:len(d.GetRolledBack())-1]
	}
	for excess() > 0 && len(d.GetKept()) > 1 {
		d.Kept = d.GetKept()[:len(d.GetKept())-1]
	}
	for excess() > 0 && len(d.GetBroken()) > 1 {
		d.Broken = d.GetBroken()[:len(d.GetBroken())-1]
	}
	for excess() > 0 && len(d.GetBackups()) > 1 {
		d.Backups = d.GetBackups()[:len(d.GetBackups())-1]
	}
	for _, text := range []*string{&d.Message, &d.Error} {
		*text = shorten(*text, len(*text)-excess())
	}
}

// shorten returns a text of at most some bytes, which ends in "..." if it was cut.
func shorten(text string, most int) string {
	if len(text) <= most {
		return text
	}
	return strings.ToValidUTF8(text[:max(0, most-3)], "") + "..."
}

// makeRoomForSummaries lets a swarm store the summaries of a stack. It gives up those of the stack without services that
// has waited longest for its expiry. Budgets limit the stacks with services.
func makeRoomForSummaries(tx *store.Tx, stack string) error {
	s := tx.Snapshot()
	if hasServices(s, stack) || Histories().Resource(s, stack) != nil {
		return nil
	}
	var unused []*api.Resource
	for r := range s.Below(model.DeploymentHistoryKind) {
		if !hasServices(s, StackOf(r)) {
			unused = append(unused, r)
		}
	}
	if len(unused) < maxWithoutServices {
		return nil
	}
	unused = slices.DeleteFunc(unused, func(r *api.Resource) bool { return isInUse(s, StackOf(r)) })
	if len(unused) == 0 {
		return model.Errorf(model.Precondition, "stack %s: %d other stacks have not got their first service yet: try again when they have",
			stack, maxWithoutServices)
	}
	return tx.Remove(model.Resources, slices.MinFunc(unused, olderFirst).GetId())
}

func olderFirst(a, b *api.Resource) int {
	return a.GetMeta().GetUpdatedAt().AsTime().Compare(b.GetMeta().GetUpdatedAt().AsTime())
}

// isInUse reports whether a stack has services, a git connection, or a deployment that has not ended.
func isInUse(s *store.Snapshot, stack string) bool {
	hasConnection := s.IDByName(model.Resources, model.GitKind+"/"+stack) != ""
	return hasServices(s, stack) || hasConnection || slices.ContainsFunc(Summaries(s, stack), IsOpen)
}

// expiredHistories returns the IDs of the resources with the summaries of stacks that have neither services nor a git
// connection, and whose last deployment has ended more than an age ago.
func expiredHistories(s *store.Snapshot, now time.Time, age time.Duration) (ids []string) {
	for r := range s.Below(model.DeploymentHistoryKind) {
		stack := StackOf(r)
		if stack != "" && now.Sub(r.GetMeta().GetUpdatedAt().AsTime()) > age && !isInUse(s, stack) {
			ids = append(ids, r.GetId())
		}
	}
	return ids
}

// NoteRevision records the revision that a write of a deployment, which may be nil, has made.
func NoteRevision(tx *store.Tx, random io.Reader, d *skepv1.Deployment) error {
	if d == nil {
		return nil
	}
	revision := history.RevisionOfDeployment(tx, d.GetStack(), d.GetDigest())
	for _, summary := range Summaries(tx.Snapshot(), d.GetStack()) {
		if summary.GetDeploymentId() == d.GetId() && revision != 0 {
			if was := summary.GetRevision(); was != 0 && was != revision && len(summary.GetEarlierRevisions()) < history.Kept {
				summary.EarlierRevisions = append(summary.EarlierRevisions, was)
			}
			summary.Revision = revision
			if err := PutSummary(tx, random, summary); err != nil {
				return err
			}
		}
	}
	return nil
}

// Revisions returns all revisions of its stack that a deployment has made.
func Revisions(d *skepv1.DeploymentSummary) []uint64 {
	if d.GetRevision() == 0 {
		return nil
	}
	return append(slices.Clone(d.GetEarlierRevisions()), d.GetRevision())
}

// EditHistory changes the record that holds the summaries of a stack. It writes nothing if edit changes nothing.
func EditHistory(tx *store.Tx, random io.Reader, stack string, edit func(*skepv1.DeploymentHistory)) error {
	h := cmp.Or(Histories().Get(tx.Snapshot(), stack), new(skepv1.DeploymentHistory))
	before := proto.CloneOf(h)
	edit(h)
	if proto.Equal(before, h) {
		return nil
	}
	return Histories().Put(tx, random, stack, h)
}
