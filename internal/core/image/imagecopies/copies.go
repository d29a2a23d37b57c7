package imagecopies

import (
	"cmp"
	"slices"
	"time"
)

const (
	// Enough is the minimum number of nodes that should have a kept image.
	Enough = 2
	// settle is how long an image may be under-replicated before it is copied. Tasks being scheduled will
	// pull it to their nodes, and a node may only be restarting.
	settle = 10 * time.Second
	// forget is how long an unused image is retained. An image is recorded before its service is created,
	// and users remove a service in order to recreate it.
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

// Image is an image that the swarm keeps.
type Image struct {
	Digest, Name string
	// Used is set if a service or one of its tasks uses the image, the service could roll back to it, or a
	// deployment is about to use it.
	Used bool
	// Have lists the nodes that have the image and are up. Coming counts other nodes that will pull it for a task.
	Have   []string
	Coming int
	// Not lists the nodes to which a copy recently failed.
	Not []string
	// Since is when the result of Need last changed.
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

// Node is a node that is up and can receive images from the swarm.
type Node struct {
	ID string
	// Platform is its OS and architecture. An image is copied only to platforms that already have it.
	Platform string
	// Active is set if the node accepts tasks.
	Active bool
	// Copies is how many of the kept images it has.
	Copies int
}

// View is the input of Decide.
type View struct {
	Images []Image
	Nodes  []Node
}

// Plan is the output of Decide.
type Plan struct {
	// Copy lists the transfers to start.
	Copy []Transfer
	// Forget lists the digests of images that no service needs.
	Forget []string
	// Wake is when to decide again even if nothing changes. Zero means never.
	Wake time.Time
}

// Transfer is the copying of an image to a node.
type Transfer struct{ Digest, Name, NodeID string }

// Decide plans transfers until each image is on Enough nodes, one per image at a time. It does not modify v.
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

// best returns the node to copy an image to, or "" if there is none.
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
