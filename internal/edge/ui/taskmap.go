package ui

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
)

const (
	// markSize is the side of a task's square in the task map, and perRow the number of squares in a row.
	markSize = 18
	perRow   = 10
)

// nodeBlock is a node in the task map.
type nodeBlock struct {
	Name  string
	Head  cell
	Tasks []mark
}

// mark is a task in the task map.
type mark struct {
	State State
	Name  string
}

// taskMap draws the tasks of all nodes. The nodes are sorted by name, so that each keeps its place.
func (v *view) taskMap() []section {
	all := section{ID: "task-map", Plain: true}
	for _, o := range v.overview.GetNodes() {
		n := v.s.Node(o.GetId())
		b := nodeBlock{Name: model.NodeName(n), Head: cell{dim(v.roleOf(o))}}
		if status := v.nodeBadge(o); status.State != OK {
			b.Head = cell{status}
		}
		for t := range v.s.TasksByNode(n.GetId()) {
			if wanted(t) && t.GetServiceId() != "" {
				b.Tasks = append(b.Tasks, mark{State: taskState(t, n), Name: taskName(t)})
			}
		}
		slices.SortFunc(b.Tasks, func(a, b mark) int { return cmp.Compare(a.Name, b.Name) })
		all.Blocks = append(all.Blocks, block{ID: "node-" + n.GetId(), Template: "mapnode", Data: b, Quick: b.quick()})
	}
	return []section{all, {ID: "map-legend", Plain: true, Blocks: []block{{ID: "legend", Template: "legend"}}}}
}

// drawing is one SVG path for all marks of a state on a node. One element per mark would render far more slowly.
type drawing struct {
	State      State
	Word, Path string
}

// legend returns the mark of each state. The script draws with these too.
func legend() []drawing {
	return []drawing{
		{OK, "running", "m2 9a7 7 0 1 0 14 0 7 7 0 1 0-14 0z"},
		{Changing, "starting", "m2 9a7 7 0 1 0 14 0 7 7 0 1 0-14 0zm7-5a5 5 0 0 1 0 10z"},
		{Warning, "pending", "m2 16 7-14 7 14z"},
		{Down, "failed", "m4 2 5 5 5-5 2 2-5 5 5 5-2 2-5-5-5 5-2-2 5-5-5-5z"},
		{Unknown, "unknown", "m4 6.5a5 5 0 0 1 10 0c0 3-3.5 3-3.5 5.5h-3c0-3.5 3.5-3.5 3.5-5.5a2 2 0 0 0-4 0zm3.5 7h3v3h-3z"},
		{Idle, "ended", "m3 7.5h12v3h-12z"},
	}
}

// Drawn draws the tasks of a node.
func (n nodeBlock) Drawn() []drawing {
	var out []drawing
	for _, one := range legend() {
		var path strings.Builder
		for i, t := range n.Tasks {
			if t.State == one.State {
				fmt.Fprintf(&path, "M%d %d%s", i%perRow*markSize, i/perRow*markSize, one.Path)
			}
		}
		if path.Len() > 0 {
			out = append(out, drawing{State: one.State, Path: path.String()})
		}
	}
	return out
}

// Box returns the SVG viewBox of a node's tasks.
func (n nodeBlock) Box() string {
	return fmt.Sprintf("0 0 %d %d", perRow*markSize, (len(n.Tasks)+perRow-1)/perRow*markSize)
}

// Names returns the task names, which the script uses to identify the task under the pointer.
func (n nodeBlock) Names() string {
	names := make([]string, len(n.Tasks))
	for i, t := range n.Tasks {
		names[i] = t.Name
	}
	return strings.Join(names, "\n")
}

// Marks are the states of the tasks, a letter for each.
func (n nodeBlock) Marks() string {
	marks := make([]byte, len(n.Tasks))
	for i, t := range n.Tasks {
		marks[i] = t.State[0]
	}
	return string(marks)
}

// Tally counts the tasks by state: "5 running, 1 failed".
func (n nodeBlock) Tally() string {
	var list []string
	marks := n.Marks()
	for _, one := range legend() {
		if count := strings.Count(marks, string(one.State[:1])); count > 0 {
			list = append(list, fmt.Sprintf("%d %s", count, one.Word))
		}
	}
	return cmp.Or(strings.Join(list, ", "), "No tasks")
}

// quick returns what changes in the map while tasks stay where they are.
func (n nodeBlock) quick() *quick {
	return &quick{Rest: fmt.Sprintln(n.Name, n.Head[0].Text, n.Names()), Marks: n.Marks(), Tally: n.Tally()}
}
