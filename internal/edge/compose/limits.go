package compose

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

// The limits of compose files. They are checked on the syntax tree, before anything decodes it: the YAML decoder's time
// grows with the square of a mapping's size, and the loader's with a power of the depth.
const (
	// maxDepth is far above the nesting of real files.
	maxDepth = 64
	// maxValues is the loader's own limit for one document, which does not count keys or what aliases repeat.
	maxValues = 100_000
	// maxExpandedNodes and maxExpandedBytes bound what aliases and variables make of a file.
	maxExpandedNodes = 2_000_000
	maxExpandedBytes = 256 << 20
	// maxPorts bounds what port ranges expand to. The definitions of a deployment have room for fewer.
	maxPorts = 500_000
)

const mergeKey = "<<"

// extent is the size of a YAML node with its aliases expanded.
type extent struct{ nodes, bytes, depth int }

// measurer checks one YAML document against the limits, in a time that is linear in its text.
type measurer struct {
	values  int
	anchors map[*yaml.Node]extent
	// hasOptionalServices is set if a profile or a tag may keep services out of a deployment.
	hasOptionalServices bool
}

// measure returns the extent of a node at a depth.
func (m *measurer) measure(n *yaml.Node, depth int) (extent, error) {
	total := extent{nodes: 1, bytes: len(n.Value)}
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
		total = extent{total.nodes + e.nodes, total.bytes + e.bytes, max(total.depth, e.depth+step)}
		if total.nodes > maxExpandedNodes || total.bytes > maxExpandedBytes {
			return total, fmt.Errorf("line %d: aliases expand the file to more than %d keys and values or %d MiB: use fewer aliases",
				child.Line, maxExpandedNodes, maxExpandedBytes>>20)
		}
	}
	if n.Anchor != "" {
		m.anchors[n] = total
	}
	return total, nil
}

// count adds the values that a node holds directly, and rejects a repeated key.
func (m *measurer) count(n *yaml.Node) error {
	m.hasOptionalServices = m.hasOptionalServices || n.Value == "profiles" || n.Tag == "!reset" || n.Tag == "!override"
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

// portsIn returns the number of ports in an entry of ports, such as 8000-8009:80-89/udp.
func portsIn(entry string) int {
	target, _, _ := strings.Cut(entry[strings.LastIndexByte(entry, ':')+1:], "/")
	from, to, _ := strings.Cut(target, "-")
	first, firstErr := strconv.ParseUint(from, 10, 16)
	last, lastErr := strconv.ParseUint(to, 10, 16)
	if firstErr != nil || lastErr != nil || last < first {
		return 1
	}
	return int(last-first) + 1
}

var (
	assignment = regexp.MustCompile(`^\s*(?:export\s+)?([\w.-]+)\s*[=:]`)
	reference  = regexp.MustCompile(`\$\{?(\w+)`)
)

// checkExpansion rejects an env file whose variables repeat each other until they fill the memory. It takes every $NAME
// for a reference.
func checkExpansion(name string, data []byte) error {
	if !bytes.Contains(data, []byte("$")) {
		return nil
	}
	sizes, variable, number, total := map[string]int{}, "", 0, 0
	for line := range bytes.Lines(data) {
		number++
		size := len(line)
		for _, found := range reference.FindAllSubmatch(line, -1) {
			size += sizes[string(found[1])]
		}
		total += size
		if total > maxExpandedBytes {
			return fmt.Errorf("%s: line %d: references to variables expand the file to more than %d MiB: use fewer of them",
				name, number, maxExpandedBytes>>20)
		}
		if found := assignment.FindSubmatch(line); found != nil {
			variable, sizes[string(found[1])] = string(found[1]), 0
		}
		sizes[variable] += size // a quoted value may have several lines
	}
	return nil
}
