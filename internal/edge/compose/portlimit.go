package compose

import (
	"fmt"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

// serviceRef names a service in a file.
type serviceRef struct{ file, key string }

// portCounter checks the number of ports that the loader makes of the port ranges in the files of a stack.
type portCounter struct {
	total int
	// counts are the ports of each service. They include the inherited ones once it has no entry in bases.
	counts map[serviceRef]int
	// bases are the services from which others inherit ports, and heirs lists those others in order.
	bases map[serviceRef]serviceRef
	heirs []serviceRef
}

func newPortCounter() *portCounter {
	return &portCounter{counts: map[serviceRef]int{}, bases: map[serviceRef]serviceRef{}}
}

// addService counts the service's own ports, and records which service it extends. Its paths are relative to dir.
func (c *portCounter) addService(ref serviceRef, service map[string]*yaml.Node, dir string) error {
	ports := resolved(service["ports"])
	if extends := resolved(service["extends"]); extends != nil && !replacesEarlier(ports) {
		c.bases[ref] = baseOf(extends, ref.file, dir)
		c.heirs = append(c.heirs, ref)
	}
	count := 0
	for _, entry := range contentOf(ports) {
		count += portsIn(resolved(entry).Value)
	}
	return c.add(ref, count)
}

// addInherited counts the ports that services inherit. All services must have been added.
func (c *portCounter) addInherited() error {
	for _, ref := range c.heirs {
		if err := c.inherit(ref); err != nil {
			return err
		}
	}
	return nil
}

// inherit adds the ports of its base to a service, once. That also ends a cycle, which the loader reports.
func (c *portCounter) inherit(ref serviceRef) error {
	base, isPending := c.bases[ref]
	if !isPending {
		return nil
	}
	delete(c.bases, ref)
	if err := c.inherit(base); err != nil {
		return err
	}
	return c.add(ref, c.counts[base])
}

func (c *portCounter) add(ref serviceRef, count int) error {
	c.counts[ref] += count
	c.total += count
	if c.total > maxPorts {
		return fmt.Errorf("%s: services.%s.ports: the stack has more than %d ports: narrow its port ranges, or use network_mode: host",
			ref.file, ref.key, maxPorts)
	}
	return nil
}

// baseOf returns the service that a value of extends in a file names.
func baseOf(extends *yaml.Node, file, dir string) serviceRef {
	base := serviceRef{file, extends.Value}
	entries := entriesOf(extends)
	if key := resolved(entries["service"]); key != nil {
		base.key = key.Value
	}
	if path := resolved(entries["file"]); path != nil {
		base.file = absoluteIn(dir, path.Value)
	}
	return base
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
