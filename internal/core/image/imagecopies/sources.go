package imagecopies

import "slices"

// maxDepth limits the length of a chain of downloads, since each node in it adds delay and may fail. Beyond it, nodes
// serve more than one download.
const maxDepth = 32

// Sources assigns the sources of one layer's downloads. A node passes a layer on while it still receives it, and
// serves as few others as possible. The downloads therefore form chains, and take little longer than a single one.
// The zero value is ready to use; it is not safe for concurrent use.
type Sources struct {
	nodes []*source // in the order of their arrival
	byID  map[string]*source
}

type source struct {
	id      string
	manager bool
	// current is the node's download; nil if it has ended, or the node had the layer before.
	current *Download
	serving int // downloads
	failed  bool
}

// Download is a node's download of the layer.
type Download struct {
	// Depth is the number of downloads upstream of this one.
	Depth int

	node, from *source
}

// From returns the ID of the source node, or "" for the layer's origin: its registry, or the leader's relay.
func (d *Download) From() string {
	if d.from == nil {
		return ""
	}
	return d.from.id
}

// Add notes a node that has the layer, or is about to download it.
func (s *Sources) Add(nodeID string, manager bool) {
	if s.byID[nodeID] != nil {
		return
	}
	if s.byID == nil {
		s.byID = map[string]*source{}
	}
	n := &source{id: nodeID, manager: manager}
	s.nodes, s.byID[nodeID] = append(s.nodes, n), n
}

// Start assigns a source to a node that was added, among those that are usable. It replaces the node's previous
// download. failed are the nodes that did not deliver: they are assigned no more until they download the layer again.
func (s *Sources) Start(nodeID string, failed []string, usable func(nodeID string) bool) *Download {
	n := s.byID[nodeID]
	if n.current != nil {
		if from := n.current.from; from != nil && slices.Contains(failed, from.id) {
			from.failed = true
		}
		s.End(n.current)
	}
	d := &Download{node: n}
	for _, other := range s.nodes {
		canServe := other != n && !other.failed && other.depth() < maxDepth && !slices.Contains(failed, other.id)
		isBetter := canServe && (d.from == nil || other.better(d.from))
		if !isBetter || n.serving > 0 && other.behind(n) || !usable(other.id) {
			continue
		}
		d.from = other
		if other.serving == 0 && !other.manager && other.depth() == 0 {
			break // none is better
		}
	}
	if d.from != nil {
		d.from.serving++
		d.Depth = d.from.depth()
	}
	n.current, n.failed = d, false
	return d
}

// End ends a download, unless it was replaced. The node is then assumed to have the layer; if not, the next node that
// asks it reports that.
func (s *Sources) End(d *Download) {
	if d.node.current != d {
		return
	}
	d.node.current = nil
	if d.from != nil {
		d.from.serving--
	}
}

// depth returns the depth of a download from n.
func (n *source) depth() int {
	if n.current == nil {
		return 0
	}
	return n.current.Depth + 1
}

// better reports whether n is a better source than other. Workers come first, which leaves the managers' links to raft.
func (n *source) better(other *source) bool {
	switch {
	case n.serving != other.serving:
		return n.serving < other.serving
	case n.manager != other.manager:
		return other.manager
	}
	return n.depth() < other.depth()
}

// behind reports whether n's download depends on that of other.
func (n *source) behind(other *source) bool {
	for n != nil && n != other && n.current != nil {
		n = n.current.from
	}
	return n == other
}
