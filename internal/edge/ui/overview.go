package ui

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/status/timeline"
)

// overviewRows is the number of services, and of nodes, that the overview lists.
const overviewRows = 12

func overviewPage(v *view) []section {
	used := v.usage()
	services, nodes := worstFirst(v.overview.GetServices()), worstFirst(v.overview.GetNodes())
	serviceCard := card("services-card", "Services", v.serviceTable(services[:min(len(services), overviewRows)], used).block("services"))
	serviceCard.More = viewAll("services", len(services))
	nodeCard := card("nodes-card", "Nodes", v.nodeTable(nodes[:min(len(nodes), overviewRows)], used, false).block("nodes"))
	nodeCard.More = viewAll("nodes", len(nodes))
	figures := section{ID: "figures", Plain: true}
	if v.leader != "" { // otherwise they would contradict the verdict
		figures.Blocks = []block{{ID: "tiles", Template: "tiles", Data: v.tiles(used)}}
	}
	return slices.Concat([]section{v.verdict(), figures},
		in(mainColumn, serviceCard, nodeCard), in(sideColumn, v.recentEvents(timeline.Query{})))
}

func viewAll(page string, n int) span {
	if n > overviewRows {
		return link(fmt.Sprintf("View all %d", n), page)
	}
	return link("View all", page)
}

// worstFirst returns the objects that have problems, followed by the others. Objects that only change keep their places.
func worstFirst[T interface{ GetHealth() string }](list []T) []T {
	rank := func(o T) State { return slices.MinFunc([]State{stateOf(o.GetHealth()), Changing}, compareStates) }
	return slices.SortedStableFunc(slices.Values(list), func(a, b T) int { return compareStates(rank(a), rank(b)) })
}

// verdict returns the summary of `skep status`, with the problems and notes below it.
func (v *view) verdict() section {
	head := notice{State: stateOf(v.overview.GetHealth()), Title: v.overview.GetSummary()}
	if v.leader == "" { // the state that was evaluated is out of date
		head = v.noLeader()
	}
	var notes []cell
	for _, note := range v.overview.GetNotes() {
		notes = append(notes, append(v.describe(note, v.textOf(note), nil), remedyLines(note, nil)...))
	}
	return card("health", "", block{ID: "verdict", Template: "verdict", Data: head}, v.problemList("problems", v.overview.GetDetails()),
		block{ID: "notes", Template: "notes", Data: notes})
}

// noLeader describes the loss of the quorum.
func (v *view) noLeader() notice {
	n := notice{State: Down, Title: "The swarm has no leader"}
	n.Lines = []cell{{
		text("Tasks keep running, but nothing can be changed, and these pages may be outdated, until a majority of the managers is back."),
	}}
	since, unreachable := v.ui.cfg.Lost()
	var list []span
	for _, id := range unreachable {
		list = append(list, v.nodeLink(id, id))
	}
	slices.SortFunc(list, func(a, b span) int { return strings.Compare(a.Text, b.Text) })
	if len(list) > 0 {
		n.Lines = append(n.Lines, slices.Concat(cell{text("Unreachable managers: ")}, joined(", ", list)))
	}
	if !since.IsZero() {
		n.Lines = append(n.Lines, sinceLine(since))
	}
	return n
}

func (v *view) tiles(used usage) []tile {
	services, nodes := map[string]int{}, map[string]int{}
	for _, s := range v.overview.GetServices() {
		services[s.GetHealth()]++
	}
	for _, n := range v.overview.GetNodes() {
		nodes[n.GetHealth()]++
	}
	var notes []string
	for _, h := range []string{health.Down, health.Failed, health.Degraded, health.Unknown, health.Changing, health.Idle, health.Complete} {
		if services[h] > 0 {
			notes = append(notes, fmt.Sprintf("%d %s", services[h], h))
		}
	}
	allServices, allNodes := len(v.overview.GetServices()), len(v.overview.GetNodes())
	switch {
	case allServices == 0:
		notes = []string{"None deployed"}
	case len(notes) == 0:
		notes = []string{"All healthy"}
	}
	unwell := services[health.Down] + services[health.Failed] + services[health.Degraded] + services[health.Unknown]
	return append([]tile{
		{Name: "Services", Href: "services", Value: ratio(allServices-unwell, allServices), Note: strings.Join(notes, ", ")},
		{
			Name: "Nodes", Href: "nodes", Value: ratio(allNodes-nodes[health.Down]-nodes[health.Unknown], allNodes),
			Note: quorumText(v.overview.GetQuorum()),
		},
	}, used.tiles()...)
}

// quorumText describes how many manager failures the swarm tolerates.
func quorumText(q *skepv1.Quorum) string {
	all := phrase.Plural(int(q.GetVoters()), "manager")
	switch {
	case q.GetVoters() == 0: // this manager is starting or stopping
		return ""
	case q.GetReachable() < q.GetNeeded():
		return fmt.Sprintf("%d of %s reachable", q.GetReachable(), all)
	case q.GetReachable() > q.GetNeeded():
		return all + ", tolerates " + phrase.Plural(int(q.GetReachable()-q.GetNeeded()), "failure")
	case q.GetReachable() < q.GetVoters():
		return fmt.Sprintf("%d of %s reachable: one more failure loses the quorum", q.GetReachable(), all)
	default:
		return all + ", tolerates no failure"
	}
}
