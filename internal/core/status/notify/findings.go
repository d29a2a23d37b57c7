package notify

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// The codes of events.
const (
	rollbackCode = "rollback"
	canaryCode   = "canary-waiting"
)

// maxText bounds the text of an item, in bytes.
const maxText = 600

// Finding is a problem or an event that exists now.
type Finding struct {
	// Subjects maps stable keys to the affected objects. The text of a problem changes with its counts; its keys do not.
	Subjects map[string]string
	Code     string
	Severity string
	Text     string
	Command  string
	URL      string
	// Event is set for something that has happened and is not resolved. Urgent is set if it is announced at once.
	Event, Urgent bool
	// Hourly is set for an event that is not announced within an hour of another with its code and subject.
	Hourly bool
	// Dormant is set for what is not announced now, and must be neither resolved nor announced again if it was.
	Dormant bool
	// OfDeployment is set for an event that the verdict of a deployment covers. Targets that get those do not get the event.
	OfDeployment bool
}

// Findings returns what a target should know, given the problems in a snapshot. For a target that is limited to
// stacks, both must be limited to these. The problems must not quote the output of containers.
func Findings(s *store.Snapshot, target *skepv1.NotifyTarget, problems []*skepv1.Problem) []Finding {
	list, outages := absorbed(problems), absorbedOutages(s, problems)
	if target.GetDeployments() {
		problems = slices.DeleteFunc(slices.Clone(problems), func(p *skepv1.Problem) bool { return repeatsVerdict(s, p) })
	}
	if len(target.GetStacks()) > 0 {
		var own []*skepv1.Problem
		for _, p := range problems {
			own = append(append(own, p), p.GetConsequences()...)
		}
		problems = slices.DeleteFunc(own, func(p *skepv1.Problem) bool { return p.GetKind() != "service" || len(p.GetNames()) == 0 })
	}
	for _, p := range slices.Concat(outages, problems) {
		if p.GetCode() == problemcode.NotifyFailing && slices.Contains(p.GetNames(), target.GetName()) {
			continue // it would arrive when it is no longer true
		}
		f := Finding{
			Subjects: map[string]string{}, Code: p.GetCode(), Text: truncate(p.GetText(), maxText), Command: p.GetCommand(),
			Severity: strings.ToLower(strings.TrimPrefix(p.GetSeverity().String(), "SEVERITY_")), Urgent: p.GetCode() == problemcode.RunFailed,
		}
		for _, name := range p.GetNames() {
			switch {
			case p.GetKind() == "service" && workload.Muted(s.Service(s.IDByName(model.Services, name))):
			case p.GetKind() == "swarm":
				f.Subjects[problemcode.Key(p, name)] = name
			default:
				f.Subjects[problemcode.Key(p, name)] = p.GetKind() + " " + name
			}
		}
		if len(p.GetNames()) == 0 {
			f.Subjects[problemcode.Key(p, "")] = problemcode.WholeSwarm
		}
		if len(f.Subjects) == 0 {
			continue
		}
		if p.GetCode() == problemcode.ReleaseUnstable {
			f = asRegression(s, f, p)
		} else if d := rolledBackBefore(s, p); d != nil {
			f = asOutageAfter(s, f, d)
		}
		list = append(list, f)
	}
	return append(list, Events(s)...)
}

// overtakenWithin is how soon after a rollback another change may hide it from the next evaluation. Such a rollback
// remains an event.
const overtakenWithin = time.Minute

// Events returns the rollbacks and the waiting canaries that the services in a snapshot show.
func Events(s *store.Snapshot) []Finding {
	var list []Finding
	recent := func(service *api.Service, at *timestamppb.Timestamp) bool {
		return service.GetMeta().GetUpdatedAt().AsTime().Sub(at.AsTime()) < overtakenWithin
	}
	for service := range s.Services() {
		record := rollout.Of(s, service)
		current := rollout.Current(record)
		if f, ok := EventOf(service, current); ok {
			f.OfDeployment = isOfDeployment(s, service, current)
			list = append(list, f)
		} else if rollout.HasCanaries(current) {
			list = append(list, Finding{Subjects: eventKey(canaryCode, service, startOf(current)), Event: true, Dormant: true})
		}
		for _, r := range record.GetRollouts() {
			overtaken := rollout.IsRollback(r) && (r != current || r.GetDismissed())
			if overtaken && !workload.Muted(service) && recent(service, cmp.Or(r.GetTrigger().GetAt(), r.GetStarted())) {
				f := event(service, r, rollbackCode, "skep explain")
				f.OfDeployment = isOfDeployment(s, service, r)
				list = append(list, f)
			}
		}
	}
	for service, revision := range history.Restored(s) {
		newest := revision.Number == history.Of(s, service.GetId())[0].Number
		if name := model.NameOf(service); !workload.Muted(service) && (newest || recent(service, revision.At)) {
			list = append(list, Finding{
				Code: rollbackCode, Subjects: eventKey(rollbackCode, service, int64(revision.Number)), Command: "skep history " + name,
				Text:  "service " + name + ": rolled back to an earlier revision by " + model.CallerName(cmp.Or(revision.Who, "a user")),
				Event: true, Urgent: true,
				OfDeployment: hasRecord(s, service, revision),
			})
		}
	}
	slices.SortFunc(list, func(a, b Finding) int { return cmp.Compare(a.Text, b.Text) })
	return list
}

// EventOf returns the event that the current rollout of a service shows.
func EventOf(service *api.Service, r *skepv1.Rollout) (f Finding, ok bool) {
	switch {
	case workload.Muted(service):
	case rollout.RolledBack(r):
		return event(service, r, rollbackCode, "skep explain"), true
	case r.GetWaiting().GetCode() == skepv1.RolloutWait_CODE_PROMOTION:
		return event(service, r, canaryCode, "skep promote"), true
	}
	return f, false
}

func event(service *api.Service, r *skepv1.Rollout, code, command string) Finding {
	name := model.NameOf(service)
	return Finding{
		Code: code, Command: command + " " + name, Subjects: eventKey(code, service, startOf(r)),
		Text: truncate("service "+name+": "+rollout.Message(rollout.WithoutOutput(r)), maxText), Event: true, Urgent: true,
	}
}

// startOf identifies a rollout in the same way as earlier versions, whose notifications must not be repeated.
func startOf(r *skepv1.Rollout) int64 { return r.GetStarted().AsTime().UnixNano() }

func eventKey(code string, service *api.Service, occasion int64) map[string]string {
	name := model.NameOf(service)
	return map[string]string{fmt.Sprintf("%s/%s/%d", code, name, occasion): "service " + name}
}
