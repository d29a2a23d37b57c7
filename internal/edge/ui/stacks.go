package ui

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// stackLine is a stack in the list.
type stackLine struct {
	Name     string
	State    State
	Services []serviceLine
	Rollout  *deployments.Status
}

// stackChange is a revision of a stack.
type stackChange struct {
	Number  uint64
	At      time.Time
	Who     string
	What    string
	Current bool
	Back    button
}

// stacks lists the stacks by name, with their services.
func (v *pageState) stacks() []stackLine {
	var list []stackLine
	for _, line := range v.services() {
		s := v.s.Service(v.s.IDByName(model.Services, line.Name))
		name := stackname.FromLabel(s.GetSpec().GetAnnotations())
		if name == "" {
			continue
		}
		i := slices.IndexFunc(list, func(l stackLine) bool { return l.Name == name })
		if i < 0 {
			i = len(list)
			list = append(list, stackLine{Name: name, State: Off})
		}
		list[i].Services = append(list[i].Services, line)
		list[i].State = worst(list[i].State, line.State)
	}
	slices.SortFunc(list, func(a, b stackLine) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

func stacksPage(v *pageState) []section {
	return []section{{ID: "all-stacks", Title: "Stacks", Blocks: []block{
		{ID: "actions", Template: "buttons", Data: []button{v.button("deploy")}},
		{ID: "stacks", Template: "stacks", Data: v.stacks()},
	}}}
}

// stackPage shows one stack: its services, and its revisions for rollback.
func stackPage(v *pageState, query url.Values) []section {
	name := query.Get("name")
	line := stackLine{Name: name}
	for _, l := range v.stacks() {
		if l.Name == name {
			line = l
		}
	}
	if len(line.Services) == 0 {
		return []section{{ID: "top", Blocks: []block{{ID: "stack", Template: "stack", Data: line}}}}
	}
	revisions, err := releases.StackRevisions(v.s, name)
	if err != nil {
		revisions = nil // the stack was just removed
	}
	line.Rollout = deployments.Of(v.s, name)
	var changes []stackChange
	for _, r := range revisions {
		changes = append(changes, stackChange{
			Number: r.GetNumber(), At: r.GetAt().AsTime(), Who: planfmt.Caller(r.GetWho()), What: planfmt.Steps(r.GetSteps()),
			Current: r.GetCurrent(),
			Back:    v.button("stackback", "stack", name, "revision", strconv.FormatUint(r.GetNumber(), 10)),
		})
	}
	return []section{
		{ID: "top", Blocks: []block{{ID: "stack", Template: "stack", Data: line}}},
		{ID: "all-services", Title: "Services", Blocks: []block{{ID: "services", Template: "stackservices", Data: line.Services}}},
		{ID: "all-revisions", Title: "Changes", Blocks: []block{{ID: "revisions", Template: "stackchanges", Data: changes}}},
	}
}
