package copies

import (
	"cmp"
	"slices"
	"time"
)

const (
	// Enough is how many nodes have a kept image at least.
	Enough = 2
	// settle is how long an image may be on fewer nodes: tasks that are being placed bring it to theirs,
	// and a machine may only be restarting.
	settle = 10 * time.Second
	// forget is how long an image may be without a service: it is noted before its service is there, and
	// people remove a service to create it anew.
	forget = 10 * time.Minute
)

// Need is what an image lacks.
type Need int

// The needs of images.
const (
	Nothing Need = iota
	Copy
	Service
)

// Image is a kept image.
type Image struct {
	Digest, Name string
	// Used is whether a service has it, or a rollback can return to it.
	Used bool
	// Have are the nodes that have it and are up; Coming how many others get it for a task.
	Have   []string
	Coming int
	// Not are nodes that failed to get it a moment ago.
	Not []string
	// Since is when it began to need what it needs.
	Since time.Time
}

// Need returns what the image lacks.
func (i *Image) Need() Need {
	switch {
	case !i.Used:
		return Service
	case len(i.Have)+i.Coming < Enough:
		return Copy
	default:
		return Nothing
	}
}

// Node is one that is up and can get images from the swarm.
type Node struct {
	ID string
	// Platform is what its machine runs. An image goes to machines like those that have it.
	Platform string
	// Active is whether it takes tasks.
	Active bool
	// Copies is how many of the kept images it has.
	Copies int
}

// View is what the decision depends on.
type View struct {
	Images []Image
	Nodes  []Node
}

// Plan is what is to be done.
type Plan struct {
	// Copy says which image goes to which node.
	Copy []Transfer
	// Forget are digests of images that no service needs.
	Forget []string
	// Wake is when to decide again though nothing has changed; zero is never.
	Wake time.Time
}

// Transfer brings an image to a node.
type Transfer struct{ Digest, Name, NodeID string }

// Decide brings images to as many nodes as is Enough, one copy of each at a time. It leaves v as it was.
func Decide(v View, now time.Time) Plan {
	var p Plan
	load := make(map[string]int, len(v.Nodes))
	for _, n := range v.Nodes {
		load[n.ID] = n.Copies
	}
	due := func(i *Image, after time.Duration) bool {
		at := i.Since.Add(after)
		if !at.After(now) {
			return true
		}
		if p.Wake.IsZero() || at.Before(p.Wake) {
			p.Wake = at
		}
		return false
	}
	for k := range v.Images {
		i := &v.Images[k]
		switch i.Need() {
		case Nothing:
		case Service:
			if due(i, forget) {
				p.Forget = append(p.Forget, i.Digest)
			}
		case Copy:
			if len(i.Have) == 0 || !due(i, settle) {
				continue
			}
			if to := best(v.Nodes, i, load); to != "" {
				p.Copy = append(p.Copy, Transfer{i.Digest, i.Name, to})
				load[to]++
			}
		}
	}
	return p
}

// best returns the node to bring an image to, "" if there is none.
func best(nodes []Node, i *Image, load map[string]int) string {
	like := map[string]bool{}
	for _, n := range nodes {
		if slices.Contains(i.Have, n.ID) {
			like[n.Platform] = true
		}
	}
	fit := slices.DeleteFunc(slices.Clone(nodes), func(n Node) bool {
		return slices.Contains(i.Have, n.ID) || slices.Contains(i.Not, n.ID) || !like[n.Platform]
	})
	if len(fit) == 0 {
		return ""
	}
	return slices.MinFunc(fit, func(a, b Node) int {
		if a.Active != b.Active {
			if a.Active {
				return -1
			}
			return 1
		}
		return cmp.Or(cmp.Compare(load[a.ID], load[b.ID]), cmp.Compare(a.ID, b.ID))
	}).ID
}
