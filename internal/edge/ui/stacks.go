package ui

import (
	"maps"
	"slices"
	"strconv"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/https/maintenance"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/status/timeline"
)

// stack is the services of a stack.
type stack []*skepv1.ServiceOverview

func (s stack) names() (list []string) {
	for _, o := range s {
		list = append(list, o.GetName())
	}
	return list
}

// stacks returns the stacks by name, including those whose deployment has not created a service yet.
func (v *view) stacks() map[string]stack {
	all := map[string]stack{}
	for _, d := range deployments.All(v.s) {
		all[d.Stack] = nil
	}
	for _, r := range gitsource.Records().List(v.s, "") {
		all[r.GetSource().GetStack()] = nil
	}
	for _, o := range v.overview.GetServices() {
		if name := stackname.FromLabel(v.s.Service(o.GetId()).GetSpec().GetAnnotations()); name != "" {
			all[name] = append(all[name], o)
		}
	}
	return all
}

// stackBadge shows the worst health among a stack's services and its deployment.
func (v *view) stackBadge(name string, s stack) span {
	list := append(v.gitBadges(name), healthBadge(health.Idle))
	if d := deployments.Of(v.s, name); d != nil && d.Error != "" {
		list = append(list, badge(Warning, "Deployment failed"))
	} else if d != nil || slices.ContainsFunc(v.summaries(name), deployments.IsOpen) {
		list = append(list, badge(Changing, "Deploying"))
	}
	if slices.ContainsFunc(v.overview.GetDetails(), func(p *skepv1.Problem) bool { return p.GetStack() == name }) {
		list = append(list, badge(Warning, "Needs attention"))
	}
	serves := slices.ContainsFunc(s, func(o *skepv1.ServiceOverview) bool {
		return o.GetHealth() == health.Healthy || o.GetHealth() == health.Degraded
	})
	for _, o := range s {
		if o.GetHealth() == health.Failed && serves { // only jobs and migrations have that health
			list = append(list, badge(Warning, "Job failed"))
		} else {
			list = append(list, healthBadge(o.GetHealth()))
		}
	}
	return slices.MinFunc(list, func(a, b span) int { return compareStates(a.State, b.State) })
}

func (v *view) stackPorts(s stack) (list []span) {
	for _, o := range s {
		list = append(list, publishedPorts(v.s.Service(o.GetId()))...)
	}
	return list
}

func stacksPage(v *view) []section {
	all := v.stacks()
	list, pager := paged(v, "page", slices.Sorted(maps.Keys(all)))
	t := table{
		Columns: []column{
			{"Name", names},
			{"Status", status},
			{"Services", numeric},
			{"Routes", names},
			{"Ports", names},
			{"Last change", names},
		},
		Empty: nothing("No stacks yet", "Drop a compose file on this page, or run `skep deploy compose.yaml`."), Pager: pager,
	}
	for _, name := range list {
		changed := cell{none()}
		if revisions := history.OfStack(v.s, name); len(revisions) > 0 {
			changed = author(whenStamp(revisions[0].At), v.stackAuthor(revisions[0]))
			if message := revisions[0].Message; message != "" {
				changed = append(cell{line(text(message))}, changed...)
			}
		}
		s := all[name]
		state := cell{v.stackBadge(name, s)}
		if gitsource.Records().Get(v.s, name).GetPaused() {
			state = append(state, text(" "), tag("git paused"))
		}
		if maintenance.IsOn(v.s, name) {
			state = append(state, text(" "), tag("maintenance"))
		}
		t.add(name, cell{linkTo("stack", name)}, state, cell{number(len(s))}, v.routeLinks(s.names()...), stacked(v.stackPorts(s)), changed)
	}
	return []section{
		{ID: "actions", Plain: true, Blocks: []block{toolbar{v.button("deploy")}.block("stack-actions")}}, card("stacks-card", "",
			t.block("stacks")),
	}
}

func stackPage(v *view) []section {
	name := v.name()
	s, exists := v.stacks()[name]
	if !exists {
		return append(v.notFound("stack"), v.deploymentsCard(name)) // its first one may be building, or have failed
	}
	head := summary{Status: cell{v.stackBadge(name, s)}, Toolbar: v.situationOf(name).stackButtons()}
	v.addGitFacts(&head, name)
	head.Facts.add("Routes", v.routeLinks(s.names()...)...)
	head.Facts.add("Ports", joined(", ", v.stackPorts(s))...)
	var nodes []string
	for _, o := range s {
		for t := range v.s.TasksByService(o.GetId()) {
			if n := v.s.Node(t.GetNodeId()); wanted(t) && n != nil {
				nodes = append(nodes, n.GetDescription().GetHostname())
			}
		}
	}
	copies := v.volumeCopies(func(service string) bool {
		return slices.ContainsFunc(s, func(o *skepv1.ServiceOverview) bool { return o.GetName() == service })
	})
	head.Facts.add("Nodes", linksTo("node", sortedSet(nodes))...)
	if team := teams.Of(v.s).TeamOfStack(name); team != nil {
		head.Facts.add("Team", link(team.GetName(), "teams"))
	}
	list, pager := paged(v, "page", s)
	services := v.serviceTable(list, v.usage())
	services.Pager = pager
	data := card("volumes-card", "")
	if len(copies) > 0 {
		data = card("volumes-card", "Volumes", v.volumeTable(copies[:min(len(copies), pageSize)], nil).block("volumes"))
	}
	return slices.Concat(
		[]section{
			head.section(), notices("maintenance", v.maintenanceNotice(name)...), v.problemsOf(ofStack(name, s)),
			notices("deployment", slices.Concat(v.deploymentNotice(name), v.variablesNotice(name), v.leftNotice(name))...),
			notices("unapplied", v.unappliedNotice(name)...),
			notices("releases", v.releaseNotices(list)...), v.deploymentsCard(name),
		},
		in(mainColumn, card("services-card", "Services", services.block("services")), data, v.stackRevisions(name)),
		in(sideColumn, v.recentEvents(timeline.Query{Stack: name})))
}

// stackButtons returns the actions of a stack. Without a problem, editing is the main one, unless it follows a branch.
func (s situation) stackButtons() toolbar {
	name, list, edit := s.stack, s.gitButtons(), s.button("edit", "stack", s.stack)
	if len(list) > 0 {
		edit = edit.styled(normal)
	}
	list = append(list, edit, s.button("deploy", "name", name).as("Deploy a file", "").styled(normal), s.button("variables", "stack", name))
	list = append(list, s.maintenanceButtons(name)...)
	list = append(list, linkButton("Logs", address("logs", "name", name)), s.button("removestack", "stack", name).as("Remove stack", ""))
	if step, exists := s.stackStep(); exists {
		return s.lead(step, list)
	}
	return list
}

// ofStack matches the problems of a stack's services, branch and deployment.
func ofStack(name string, s stack) func(*skepv1.Problem) bool {
	ofItsServices := ofServices(append(s.names(), gitsource.JobName(name))...)
	return func(p *skepv1.Problem) bool {
		return ofItsServices(p) || p.GetStack() == name || p.GetCode() == problemcode.DeploymentFailed && slices.Contains(p.GetNames(), name)
	}
}

func (v *view) stackRevisions(name string) section {
	revisions, _ := releases.StackRevisions(v.s, name, releases.DifferFor(v.readsValues())) // it has none before its first service
	t := table{Columns: revisionColumns(), Empty: nothing("No revisions", "The history starts with the next change.")}
	authors := map[uint64]string{}
	for _, r := range history.OfStack(v.s, name) {
		authors[r.Number] = v.stackAuthor(r)
	}
	for _, r := range revisions {
		n, message := strconv.FormatUint(r.GetNumber(), 10), revisionMessage(r.GetMessage(), r.GetWho())
		var changes cell
		for _, step := range r.GetSteps() {
			if len(step.GetChanges()) == 0 {
				changes = append(changes, line(text(step.GetAction()+" "+step.GetName())))
			}
			for _, c := range step.GetChanges() {
				changes = append(changes, revisionLine(step.GetName()+": ", c, message))
			}
		}
		if len(changes) == 0 {
			changes = cell{dim("Oldest retained revision")}
			if r.GetNumber() == 1 {
				changes = cell{dim("Created")}
			}
		}
		if more := len(changes) - 2*maxChanges; more > 0 {
			changes = append(changes[:2*maxChanges:2*maxChanges], detail(text(countMore(more))))
		}
		tags, action := []string{"current"}, cell{}
		if !r.GetCurrent() {
			tags, action = nil, cell{v.returnButton("stack", rollback.Advice{Name: name, Revision: r.GetNumber()})}
		}
		if r.GetIncomplete() {
			tags = append(tags, "incomplete")
		}
		if r.GetUnstable() {
			tags = append(tags, "unstable")
		}
		t.add(n, revisionName(n, message, authors[r.GetNumber()], whenStamp(r.GetAt()), tags), changes, action)
	}
	return card("revisions-card", "Revisions", t.block("revisions"))
}
