package notify

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

const (
	// Delay is how long a problem must last, or be gone, before that is announced.
	Delay = time.Minute
	// together is how soon after a change others must follow to be announced with it.
	together = 15 * time.Second
	// repeatInterval is the least time between two announcements of an event: see Finding.Hourly.
	repeatInterval = time.Hour
	// retryFor is how long a message is kept for delivery, and how long a rejected one is reported.
	retryFor = 24 * time.Hour
	// maxQueue bounds the undelivered messages of a target; the oldest are dropped. maxItems and maxKeys bound a message.
	maxQueue = 40
	maxItems = 10
	maxKeys  = 10
)

// The statuses of items.
const (
	Problem  = "problem"
	Resolved = "resolved"
	Event    = "event"
)

// View is the input of Decide for one target.
type View struct {
	Record   *skepv1.NotifyRecord
	Findings []Finding
	// Since is Plan.Since of this leader's previous decision for the target; nil at first.
	Since map[string]time.Time
	// Clock is the time for messages, and NewID generates their IDs.
	Clock time.Time
	NewID func() string
}

// Plan is the result of Decide.
type Plan struct {
	// Record is the target's record after the decision.
	Record *skepv1.NotifyRecord
	// Since holds, by key, when this leader first saw a problem appear or disappear that is not announced yet. By ID, it
	// holds when the leader first saw a message.
	Since map[string]time.Time
	// Wake is when time alone could change the answer; zero means never.
	Wake time.Time
}

// NewRecord returns the record of a new target. Events that have already happened are not announced.
func NewRecord(t *skepv1.NotifyTarget, events []Finding) *skepv1.NotifyRecord {
	r := &skepv1.NotifyRecord{Target: t}
	skip(r, events)
	return r
}

// skip marks events as announced.
func skip(r *skepv1.NotifyRecord, events []Finding) {
	if r.GetOpen() == nil {
		r.Open = map[string]*skepv1.Announcement{}
	}
	for _, f := range events {
		for key, subject := range f.Subjects {
			if !f.Dormant {
				r.Open[key] = &skepv1.Announcement{Code: f.Code, Subject: subject, Event: true}
			}
		}
	}
}

// Decide queues a message about the changes that are due at now, which comes from the leader's monotonic clock.
func Decide(v View, now time.Time) Plan {
	p := Plan{Record: proto.CloneOf(v.Record), Since: map[string]time.Time{}}
	r := p.Record
	if r.GetOpen() == nil {
		r.Open = map[string]*skepv1.Announcement{}
	}
	if v.Clock.Sub(r.GetRejectedAt().AsTime()).Abs() > retryFor {
		r.Rejection, r.RejectedAt = "", nil
	}
	note := func(key string) {
		p.Since[key] = v.Since[key]
		if p.Since[key].IsZero() {
			p.Since[key] = now
		}
	}
	present := map[string]bool{}
	for _, f := range v.Findings {
		for key := range f.Subjects {
			present[key] = true
			if r.GetOpen()[key] == nil && !f.Urgent && !f.Dormant {
				note(key)
			}
		}
	}
	for key, a := range r.GetOpen() {
		switch {
		case present[key], limitsOthers(a, v.Clock):
		case a.GetEvent(), isContinued(key, a, present):
			delete(r.GetOpen(), key)
		default:
			note(key)
		}
	}
	due := p.takeDue(now)
	if items := slices.Concat(announce(r, v.Findings, due, v.Clock), resolve(r, due, present)); len(items) > 0 {
		if left := len(items) - maxItems; left > 0 {
			items = append(items[:maxItems], &skepv1.NotificationItem{
				Status: Event, Code: "more", Text: fmt.Sprintf("%d more changes are not listed", left), Command: "skep status",
			})
		}
		r.Queue = append(r.Queue, &skepv1.Notification{Id: v.NewID(), Time: timestamppb.New(v.Clock), Items: items})
	}
	for len(r.GetQueue()) > 1 { // the newest is kept, because its delivery shows that the target has recovered
		if since := v.Since[r.GetQueue()[0].GetId()]; len(r.GetQueue()) <= maxQueue && (since.IsZero() || now.Sub(since) < retryFor) {
			break
		}
		r.Queue, r.Dropped = r.GetQueue()[1:], r.GetDropped()+1
	}
	for _, m := range r.GetQueue() {
		note(m.GetId())
	}
	if len(r.GetQueue()) > 1 {
		p.Wake = model.Earlier(p.Wake, p.Since[r.GetQueue()[0].GetId()].Add(retryFor))
	}
	return p
}

// takeDue removes from Since the changes that have lasted long enough, and returns their keys. Changes that began
// together become due together.
func (p *Plan) takeDue(now time.Time) map[string]bool {
	due := map[string]bool{}
	for len(p.Since) > 0 {
		times := slices.SortedFunc(maps.Values(p.Since), time.Time.Compare)
		n, _ := slices.BinarySearchFunc(times, times[0].Add(together+1), time.Time.Compare)
		last := times[n-1]
		p.Wake = last.Add(Delay)
		if p.Wake.After(now) {
			return due
		}
		for key, since := range p.Since {
			if !since.After(last) {
				due[key] = true
				delete(p.Since, key)
			}
		}
	}
	p.Wake = time.Time{}
	return due
}

// announce opens the findings that are due or urgent, and returns their items.
func announce(r *skepv1.NotifyRecord, findings []Finding, due map[string]bool, now time.Time) []*skepv1.NotificationItem {
	var items []*skepv1.NotificationItem
	for _, f := range findings {
		item := &skepv1.NotificationItem{Status: Problem, Code: f.Code, Severity: f.Severity, Text: f.Text, Command: f.Command, Url: f.URL}
		if f.Event {
			item.Status = Event
		}
		for _, key := range slices.Sorted(maps.Keys(f.Subjects)) {
			if r.GetOpen()[key] != nil || !f.Urgent && !due[key] {
				continue
			}
			a := &skepv1.Announcement{Code: f.Code, Subject: f.Subjects[key], Event: f.Event}
			r.Open[key] = a
			if f.Hourly {
				if isRepeat(r, a, now) {
					continue
				}
				a.AnnouncedAt = timestamppb.New(now)
			}
			if !f.OfDeployment || !r.GetTarget().GetDeployments() {
				item.Keys = append(item.Keys, key)
			}
		}
		if n := len(item.GetKeys()); n > 0 {
			item.Keys = item.GetKeys()[:min(n, maxKeys)]
			items = append(items, item)
		}
	}
	return items
}

// limitsOthers reports whether an announcement is that of an hourly event, and so recent that no repeat may follow.
func limitsOthers(a *skepv1.Announcement, now time.Time) bool {
	return a.GetAnnouncedAt() != nil && now.Sub(a.GetAnnouncedAt().AsTime()).Abs() < repeatInterval
}

// isRepeat reports whether an event of the same type and subject has been announced within repeatInterval.
func isRepeat(r *skepv1.NotifyRecord, event *skepv1.Announcement, now time.Time) bool {
	for _, a := range r.GetOpen() {
		isSameType := a.GetCode() == event.GetCode() || isMemoryKill(a) && isMemoryKill(event)
		if isSameType && a.GetSubject() == event.GetSubject() && limitsOthers(a, now) {
			return true
		}
	}
	return false
}

// resolve closes the problems whose end is due, and returns one item for each code.
func resolve(r *skepv1.NotifyRecord, due, present map[string]bool) []*skepv1.NotificationItem {
	byCode := map[string][]string{}
	for _, key := range slices.Sorted(maps.Keys(due)) {
		if code := r.GetOpen()[key].GetCode(); !present[key] {
			byCode[code] = append(byCode[code], key)
		}
	}
	var items []*skepv1.NotificationItem
	for _, code := range slices.Sorted(maps.Keys(byCode)) {
		keys := byCode[code]
		var subjects []string
		for _, key := range keys {
			subjects = append(subjects, r.GetOpen()[key].GetSubject())
			delete(r.GetOpen(), key)
		}
		if left := len(keys) - maxKeys; left > 0 {
			keys, subjects = keys[:maxKeys], append(subjects[:maxKeys], fmt.Sprintf("%d more", left))
		}
		text := truncate(strings.Join(slices.Compact(subjects), ", ")+" ("+code+")", maxText)
		items = append(items, &skepv1.NotificationItem{Status: Resolved, Code: code, Text: text, Keys: keys})
	}
	return items
}
