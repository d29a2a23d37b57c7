package compose

import (
	"fmt"
	"slices"

	"go.yaml.in/yaml/v4"
)

// The limits of compose files. They are checked on the syntax tree, before anything decodes it: the YAML decoder's time
// grows with the square of a mapping's size, and the loader's with a power of the depth.
const (
	// maxDepth is far above the nesting of real files.
	maxDepth = 64
	// maxSeparators bounds the lines and commas, and so the syntax tree, before it is built.
	maxSeparators = 500_000
	// maxValues is also the loader's limit. It does not count keys, or what aliases repeat.
	maxValues = 100_000
	// maxKeys bounds the decoder's work: all mappings together may cost as much as one with that many keys.
	maxKeys = 25_000
	// maxDefinedServices includes the services that a deployment leaves out.
	maxDefinedServices = 10_000
	// maxExpandedNodes and maxExpandedBytes bound what aliases and variables make of a file.
	maxExpandedNodes = 2_000_000
	maxExpandedBytes = 256 << 20
	// maxPorts bounds what port ranges expand to. The definitions of a deployment have room for fewer.
	maxPorts = 500_000
)

const mergeKey = "<<"

// extent is the size of a YAML node with its aliases expanded. keyPairs sums the squares of the mappings' sizes.
type extent struct{ nodes, bytes, keyPairs, depth int }

// add adds a node that is some levels below, and rejects a total beyond the limits.
func (e *extent) add(other extent, levels, line int) error {
	*e = extent{e.nodes + other.nodes, e.bytes + other.bytes, e.keyPairs + other.keyPairs, max(e.depth, other.depth+levels)}
	switch {
	case e.nodes > maxExpandedNodes || e.bytes > maxExpandedBytes:
		return fmt.Errorf("line %d: aliases expand the file to more than %d keys and values or %d MiB: use fewer aliases",
			line, maxExpandedNodes, maxExpandedBytes>>20)
	case e.keyPairs > maxKeys*maxKeys:
		return fmt.Errorf("line %d: the mappings of the file are too large: one may have %d keys, and several fewer: "+
			"split the stack, or move data into configs", line, maxKeys)
	}
	return nil
}

// measurer checks the documents of one file against the limits, in a time that is linear in its text.
type measurer struct {
	values  int
	anchors map[*yaml.Node]extent
	file    extent
}

// addDocument checks the file with one more document.
func (m *measurer) addDocument(document *yaml.Node) error {
	e, err := m.measure(document, 0)
	if err != nil {
		return err
	}
	return m.file.add(e, 0, document.Line)
}

// measure returns the extent of a node at a depth.
func (m *measurer) measure(n *yaml.Node, depth int) (extent, error) {
	total := extent{nodes: 1, bytes: len(n.Value)}
	if n.Kind == yaml.MappingNode {
		total.keyPairs = len(n.Content) / 2 * len(n.Content) / 2
	}
	if n.Kind == yaml.AliasNode {
		known, isComplete := m.anchors[n.Alias]
		if !isComplete {
			return total, fmt.Errorf("line %d: the alias *%s is inside its own anchor, which is a cycle: remove it", n.Line, n.Value)
		}
		total = known
	}
	if depth+total.depth > maxDepth {
		return total, fmt.Errorf("line %d is nested more than %d levels deep: flatten it", n.Line, maxDepth)
	}
	if err := m.count(n); err != nil {
		return total, err
	}
	for i, child := range n.Content {
		step := 1
		if isMerged := i%2 == 1 && n.Content[i-1].Value == mergeKey && child.Kind == yaml.AliasNode; isMerged {
			step = 0
		}
		e, err := m.measure(child, depth+step)
		if err != nil {
			return total, err
		}
		if err := total.add(e, step, child.Line); err != nil {
			return total, err
		}
	}
	if n.Anchor != "" {
		m.anchors[n] = total
	}
	return total, nil
}

// count adds the values that a node holds directly, and rejects a repeated key.
func (m *measurer) count(n *yaml.Node) error {
	values := len(n.Content)
	if n.Kind == yaml.MappingNode {
		values /= 2
	}
	m.values += values
	if m.values > maxValues {
		return fmt.Errorf("line %d: the file has more than %d values: split it into several stacks, or move data into configs",
			n.Line, maxValues)
	}
	if n.Kind != yaml.MappingNode {
		return nil
	}
	lines := make(map[string]int, values)
	for pair := range slices.Chunk(n.Content, 2) {
		key := pair[0]
		if first, isRepeated := lines[key.Value]; isRepeated {
			return fmt.Errorf("line %d: mapping key %.80q already defined at line %d: remove one of them", key.Line, key.Value, first)
		}
		lines[key.Value] = key.Line
	}
	return nil
}
