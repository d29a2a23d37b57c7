package ui

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// justBefore is how long before a problem a change may have been its reason.
const justBefore = 30 * time.Minute

// verdict is the first line of the overview.
type verdict struct {
	State    State
	Text     string // a short headline
	Since    time.Time
	Detail   string
	Managers string
}

// problem is one thing that is wrong.
type problem struct {
	State   State
	Text    string
	Since   time.Time
	Command string
	// Service is the name of the one service that has it, or "".
	Service string
	Change  *change
	// Back undoes the change; it has no ID if there was nothing before it.
	Back button
	Key  string // stays the same as long as the problem does
}

// change is a revision of a service.
type change struct {
	Number  uint64
	At      time.Time
	Who     string
	What    []string
	Current bool
	// Back returns to it.
	Back button
}

// serviceLine is a service in the list.
type serviceLine struct {
	Name, Image      string
	State            State
	Running, Desired uint64
	Update, Reason   string
}

// nodeBlock is a node with its tasks.
type nodeBlock struct {
	ID, Name string
	State    State
	Role     string
	Leader   bool
	Note     string
	Tasks    []mark
}

// mark is a task in the picture.
type mark struct {
	State State
	Name  string
}

// pageState is the data that a page is rendered from: the user's view of one snapshot at one time.
type pageState struct {
	s        *store.Snapshot
	now      time.Time
	until    time.Time // when to render again, even if nothing changes
	leader   string    // id of the node that leads, "" if none does
	lost     func() (since time.Time, silent []string)
	overview *skepv1.OverviewResponse
	// explainer says why tasks are where they are.
	explainer func(s *store.Snapshot, target string) (*skepv1.ExplainResponse, error)
	// needs returns the permission that the user lacks to call an API route, or "".
	needs func(route string) string
	// found caches the problems; nil until first computed.
	found []problem
	// auditLogs fetches the audit logs of all managers as the user.
	auditLogs func(tail int) (*skepclient.Changes, error)
	// summaryOf returns the audit summary of an API route, or "".
	summaryOf func(route string) string
}

// wrong returns how many problems there are.
func (v *pageState) wrong() int {
	n := len(v.problems())
	if v.leader == "" {
		n++
	}
	return n
}

// verdict summarizes the swarm's health.
func (v *pageState) verdict() verdict {
	out := verdict{State: stateOf(v.overview.GetHealth()), Text: v.overview.GetSummary(), Managers: v.managers()}
	if v.leader == "" { // the state that was evaluated is out of date
		out.State, out.Text, out.Detail = Down, "The swarm has no leader", "Tasks keep running, but nothing can be changed."
		var silent []string
		if out.Since, silent = v.lost(); len(silent) > 0 {
			for i, id := range silent {
				silent[i] = model.NodeName(v.s.Node(id))
			}
			slices.Sort(silent)
			out.Detail += fmt.Sprintf(" No answer from %s.", strings.Join(planfmt.FirstFew(silent), ", "))
		}
	}
	return out
}

func count(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// managers describes how many manager failures the swarm tolerates.
func (v *pageState) managers() string {
	q := v.overview.GetQuorum()
	all := count(int(q.GetVoters()), "manager")
	switch {
	case q.GetVoters() == 0: // this manager is starting or stopping
		return ""
	case q.GetReachable() < q.GetNeeded():
		return fmt.Sprintf("%d of %s reachable", q.GetReachable(), all)
	case q.GetReachable() == q.GetNeeded():
		return all + ": one more failure loses the quorum"
	default:
		return fmt.Sprintf("%s, failure tolerance %d", all, q.GetReachable()-q.GetNeeded())
	}
}

// problems lists what is wrong, with the change that came just before.
func (v *pageState) problems() []problem {
	if v.found != nil {
		return v.found
	}
	list := []problem{}
	for _, p := range v.overview.GetDetails() {
		out := problem{
			State: severity(p.GetSeverity()), Text: p.GetText(), Command: p.GetCommand(), Key: p.GetKind() + " " + strings.Join(p.GetNames(), " "),
		}
		if p.GetSince() != nil {
			out.Since = p.GetSince().AsTime()
		}
		if len(p.GetNames()) == 1 && p.GetKind() == "service" {
			out.Service = p.GetNames()[0]
			out.Change, out.Back = v.changeBefore(out.Service, out.Since)
		}
		list = append(list, out)
	}
	v.found = list
	return list
}

// keys concatenates the problems' keys, to detect changes to the list.
func keys(problems []problem) string {
	var out strings.Builder
	for _, p := range problems {
		out.WriteString(p.Key + "\n")
	}
	return out.String()
}

// changeBefore returns the last change of a service before a time, if it may have caused the problem, and
// the button that rolls it back.
func (v *pageState) changeBefore(service string, at time.Time) (*change, button) {
	if at.IsZero() {
		return nil, button{}
	}
	all := v.changes(v.s.IDByName(model.Services, service))
	for i, c := range all {
		if d := at.Sub(c.At); d <= -time.Second || d >= justBefore {
			continue
		}
		if !c.Current || i+1 == len(all) {
			return &c, button{}
		}
		return &c, v.button("back", "service", service, "revision", strconv.FormatUint(all[i+1].Number, 10))
	}
	return nil, button{}
}

// changes lists the revisions of a service, the newest first.
func (v *pageState) changes(serviceID string) []change {
	list := history.Of(v.s, serviceID)
	current := history.Current(v.s.Service(serviceID), list)
	out := make([]change, len(list))
	for i, r := range list {
		out[i] = change{Number: r.Number, At: r.At.AsTime(), Who: planfmt.Caller(r.Who), Current: i == current}
		if i+1 < len(list) {
			for _, d := range history.Changes(v.s, list[i+1].Spec, r.Spec) {
				out[i].What = append(out[i].What, changeText(d))
			}
		}
	}
	return out
}

// changeText summarizes one change: "image app:1 → app:2".
func changeText(d model.SpecChange) string {
	switch {
	case d.From == d.To:
		return d.What + " changed"
	case d.From == "":
		return d.What + " " + d.To
	case d.To == "":
		return "no " + d.What
	default:
		return d.What + " " + d.From + " → " + d.To
	}
}

// services lists those that need a look first, each group by name.
func (v *pageState) services() []serviceLine {
	list := make([]serviceLine, 0, len(v.overview.GetServices()))
	for _, o := range v.overview.GetServices() {
		list = append(list, serviceLine{
			Name: o.GetName(), State: stateOf(o.GetHealth()), Running: o.GetRunning(), Desired: o.GetDesired(), Reason: o.GetReason(),
			Update: updateText(o.GetUpdateState()), Image: imageName(v.s.Service(o.GetId()).GetSpec().GetTask().GetContainer().GetImage()),
		})
	}
	slices.SortStableFunc(list, func(a, b serviceLine) int { return cmp.Compare(quiet(a.State), quiet(b.State)) })
	return list
}

// updateText returns the display text of an update state, or "" if the update has completed.
func updateText(state string) string {
	if state == "completed" {
		return ""
	}
	return strings.ReplaceAll(state, "_", " ")
}

// quiet returns 1 for states that need no attention, otherwise 0.
func quiet(s State) int {
	if s == Runs || s == Off {
		return 1
	}
	return 0
}

// imageName is an image without the digest that clients add to a tag.
func imageName(image string) string {
	name, _, pinned := strings.Cut(image, "@")
	if pinned && !strings.Contains(name[strings.LastIndex(name, "/")+1:], ":") {
		return image // there is nothing else to know it by
	}
	return name
}

// nodes lists all nodes by name, so that each keeps its place.
func (v *pageState) nodes() []nodeBlock {
	var list []nodeBlock
	for _, o := range v.overview.GetNodes() {
		n := v.s.Node(o.GetId())
		b := nodeBlock{
			ID: n.GetId(), Name: model.NodeName(n), State: stateOf(o.GetHealth()),
			Role: strings.ToLower(n.GetRole().String()), Leader: n.GetId() == v.leader, Note: n.GetStatus().GetMessage(),
		}
		if a := n.GetSpec().GetAvailability(); a != api.NodeSpec_ACTIVE && b.Note == "" {
			b.Note = strings.ToLower(a.String())
		}
		for t := range v.s.TasksByNode(n.GetId()) {
			if wanted(t) {
				b.Tasks = append(b.Tasks, mark{State: taskState(t, n), Name: taskName(t)})
			}
		}
		slices.SortFunc(b.Tasks, func(a, b mark) int { return cmp.Compare(a.Name, b.Name) })
		list = append(list, b)
	}
	slices.SortFunc(list, func(a, b nodeBlock) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	return list
}

// taskName is a task's name without its id.
func taskName(t *api.Task) string { return strings.TrimSuffix(model.TaskName(t), "."+t.GetId()) }
