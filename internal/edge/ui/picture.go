package ui

import (
	"fmt"
	"strings"
)

const (
	// cell is the side of the square that a task has in the picture of its node, and perRow how many stand side by side.
	cell   = 18
	perRow = 10
)

// drawing is one SVG path for all marks of a state on a node. One element per mark would render far more slowly.
type drawing struct {
	State State
	Path  string // of SVG
}

// legend draws the mark of each state. The script reads there how to draw.
func legend() []drawing {
	return []drawing{
		{Runs, "m2 9a7 7 0 1 0 14 0 7 7 0 1 0-14 0z"},
		{Changing, "m2 9a7 7 0 1 0 14 0 7 7 0 1 0-14 0zm7-5a5 5 0 0 1 0 10z"},
		{Short, "m2 16 7-14 7 14z"},
		{Down, "m4 2 5 5 5-5 2 2-5 5 5 5-2 2-5-5-5 5-2-2 5-5-5-5z"},
		{Unknown, "m4 6.5a5 5 0 0 1 10 0c0 3-3.5 3-3.5 5.5h-3c0-3.5 3.5-3.5 3.5-5.5a2 2 0 0 0-4 0zm3.5 7h3v3h-3z"},
		{Off, "m3 7.5h12v3h-12z"},
	}
}

// Drawn draws the tasks of a node.
func (n nodeBlock) Drawn() []drawing {
	var out []drawing
	for _, one := range legend() {
		var path strings.Builder
		for i, t := range n.Tasks {
			if t.State == one.State {
				fmt.Fprintf(&path, "M%d %d%s", i%perRow*cell, i/perRow*cell, one.Path)
			}
		}
		if path.Len() > 0 {
			out = append(out, drawing{one.State, path.String()})
		}
	}
	return out
}

// Box returns the SVG viewBox of a node's tasks.
func (n nodeBlock) Box() string {
	return fmt.Sprintf("0 0 %d %d", perRow*cell, (len(n.Tasks)+perRow-1)/perRow*cell)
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

// quick returns what changes in the picture while tasks stay where they are.
func (n nodeBlock) quick() *quick {
	return &quick{Rest: fmt.Sprint(n.Name, n.State, n.Leader, n.Note, "\n", n.Names()), Marks: n.Marks(), Tally: tally(n.Tasks)}
}
