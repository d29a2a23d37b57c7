package ui

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/control/preview"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/status/timeline"
)

// nodeTabs returns the section that switches between the forms of the list of nodes.
func (v *view) nodeTabs(current string) section {
	tabs := []tab{{Name: "List", Href: "nodes"}, {Name: "Task map", Href: "nodes?view=map"}, {Name: "Resource usage", Href: "load"}}
	for i := range tabs {
		tabs[i].Current = tabs[i].Href == current
	}
	return section{ID: "actions", Plain: true, Blocks: []block{
		{ID: "node-tabs", Template: "tabs", Data: tabs}, toolbar{v.button("join")}.block("node-actions"),
	}}
}

func nodesPage(v *view) []section {
	if v.query.Get("view") == "map" {
		return append([]section{v.nodeTabs("nodes?view=map")}, v.taskMap()...)
	}
	list, pager := paged(v, "page", worstFirst(v.overview.GetNodes()))
	t := v.nodeTable(list, v.usage(), true)
	t.Pager = pager
	return []section{v.nodeTabs("nodes"), card("nodes-card", "", t.block("nodes"))}
}

// nodeBadge shows the state of a node. It is drained only once `skep drain` would wait for nothing, whichever team's
// tasks those are.
func (v *view) nodeBadge(o *skepv1.NodeOverview) span {
	b := healthBadge(o.GetHealth())
	switch o.GetHealth() {
	case health.Healthy:
		b.Text = "Ready"
	case health.Changing:
		b.Text = "Reconnecting"
	case health.Idle:
		b.Text = map[string]string{"drain": "Drained", "pause": "Paused"}[o.GetAvailability()]
		n := v.s.Node(o.GetId())
		if n.GetSpec().GetAvailability() == api.NodeSpec_DRAIN && len(preview.Draining(v.s.Whole(), n, v.now)) > 0 {
			return badge(Changing, "Draining")
		}
	}
	return b
}

func (v *view) roleOf(o *skepv1.NodeOverview) string {
	if o.GetId() == v.leader {
		return "leader"
	}
	return o.GetRole()
}

// nodeTable lists nodes, with their addresses, versions and actions if it is full.
func (v *view) nodeTable(list []*skepv1.NodeOverview, used usage, full bool) table {
	t := table{Columns: []column{{"Name", names}, {"Status", status}, {"Tasks", numeric}, {Name: "CPU"}, {Name: "Memory"}, {Name: "Disk"}}}
	if full {
		t.Columns = append(t.Columns, column{Name: "Version"}, column{"Actions", buttons})
	}
	for _, o := range list {
		n := v.s.Node(o.GetId())
		name := cell{v.nodeLink(o.GetId(), ""), text(" "), dim(v.roleOf(o))}
		cells := append([]cell{name, {v.nodeBadge(o)}, {number(o.GetRunningTasks())}}, used.node(o.GetId(), full)...)
		if full {
			action := "activate"
			if n.GetSpec().GetAvailability() == api.NodeSpec_ACTIVE {
				action = "drain"
			}
			version, _, _ := strings.Cut(n.GetDescription().GetEngine().GetEngineVersion(), "+")
			cells[0] = append(name, detail(text(o.GetAddress()))) //nolint:gocritic // the longer name replaces it
			cells = append(cells, cell{text(version)}, cell{v.button(action, "node", o.GetId())})
		}
		t.add(model.NodeName(n), cells...)
	}
	return t
}

func nodePage(v *view) []section {
	nodes := v.overview.GetNodes()
	i := slices.IndexFunc(nodes, func(o *skepv1.NodeOverview) bool {
		return o.GetId() == v.name() || strings.EqualFold(o.GetHostname(), v.name())
	})
	if i < 0 {
		return v.notFound("node")
	}
	o, n := nodes[i], v.s.Node(nodes[i].GetId())
	used := v.usageOf(load.Query{Node: n.GetId()})
	head := summary{Status: cell{v.nodeBadge(o)}, Toolbar: v.nodeButtons(n)}
	head.Facts.add("Role", text(capitalized(v.roleOf(o))))
	head.Facts.add("Address", text(o.GetAddress()))
	head.Facts.add("Disk", used.node(n.GetId(), true)[2]...)
	copies := slices.DeleteFunc(v.volumeCopies(nil), func(c *skepv1.ListedCopy) bool { return c.GetNodeId() != n.GetId() })
	data := card("volumes-card", "")
	if len(copies) > 0 {
		data = card("volumes-card", "Volumes", v.volumeTable(copies[:min(len(copies), pageSize)], nil).block("volumes"))
	}
	return slices.Concat([]section{head.section(), v.problemsOf(v.ofNode(n)), notices("drain", v.drainNotice(n)...)},
		in(mainColumn, v.nodeCharts(n.GetId(), model.NodeName(n)), v.nodeTasks(n, used), data),
		in(sideColumn, card("details-card", "Details", nodeDetails(n, o).block("details")),
			v.recentEvents(timeline.Query{Node: model.NodeName(n)})))
}

func (v *view) nodeTasks(n *api.Node, used usage) section {
	var tasks []*api.Task
	for t := range v.s.TasksByNode(n.GetId()) {
		if wanted(t) && t.GetServiceId() != "" {
			tasks = append(tasks, t)
		}
	}
	slices.SortFunc(tasks, func(a, b *api.Task) int {
		return cmp.Or(cmp.Compare(taskName(a), taskName(b)), cmp.Compare(a.GetId(), b.GetId()))
	})
	tasks, pager := paged(v, "page", tasks)
	t := table{
		Columns: []column{{"Task", names}, {"State", status}, {Name: "Since"}, {"CPU", numeric}, {"Memory", numeric}},
		Empty:   nothing("No tasks", ""), Pager: pager,
	}
	for _, task := range tasks {
		name := link(taskLink(task).Text, address("service", "name", task.GetServiceAnnotations().GetName()))
		t.add(taskName(task), append([]cell{{name}, {v.taskBadge(task)}, {ago(model.StatusTime(task))}}, used.task(task.GetId())...)...)
	}
	return card("tasks-card", "Tasks", t.block("tasks"))
}

func nodeDetails(n *api.Node, o *skepv1.NodeOverview) facts {
	d := n.GetDescription()
	var f facts
	f.add("Name", text(model.NodeName(n)))
	f.add("ID", code(n.GetId()))
	f.add("Availability", text(o.GetAvailability()))
	f.add("Message", text(o.GetMessage()))
	f.add("Version", text(d.GetEngine().GetEngineVersion()))
	f.add("Platform", text(strings.Trim(d.GetPlatform().GetOs()+"/"+d.GetPlatform().GetArchitecture(), "/")))
	f.add("Capacity", text(amounts(d.GetResources())))
	f.add("Protections", text(strings.Join(o.GetProtectedBy(), ", ")))
	if certs, err := pki.ParseCerts(n.GetCertificate().GetCertificate()); err == nil {
		f.add("Certificate expires", when(certs[0].NotAfter))
	}
	var labels, lacks cell
	all := n.GetSpec().GetAnnotations().GetLabels()
	for _, key := range slices.Sorted(maps.Keys(all)) {
		labels = append(labels, line(code(key+"="+all[key])))
	}
	for _, l := range nodespec.Lacks(d) {
		lacks = append(lacks, line(prose(capitalized(l.Text))...))
	}
	f.add("Labels", labels...)
	f.add("Missing requirements", lacks...)
	return f
}
