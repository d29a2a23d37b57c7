package compose

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"

	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/platform/textfile"
)

// checkFiles rejects compose files that exceed a limit or have an unknown encoding. It also checks included and
// extended files, which the loader reads directly. Missing files and invalid YAML are left to the loader to report.
func checkFiles(o Options, files []types.ConfigFile, dir string) error {
	c := &fileChecker{seen: map[string]bool{}, isOptional: map[string]bool{}, ports: newPortCounter()}
	for _, f := range files {
		if err := c.check(f.Filename, f.Content, dir, true); err != nil {
			return err
		}
	}
	if err := c.ports.addInherited(); err != nil {
		return err
	}
	maps.DeleteFunc(c.isOptional, func(_ string, isOptional bool) bool { return isOptional })
	if deployed := len(c.isOptional); !o.Partial && deployed > deployments.MaxServices {
		return fmt.Errorf("%s: the stack has %d services, and a deployment can have %d: split the stack, or deploy some at a time "+
			"with --service", files[0].Filename, deployed, deployments.MaxServices)
	}
	return nil
}

// fileChecker holds the totals of the files of a stack.
type fileChecker struct {
	seen map[string]bool
	// isOptional has all services, and says whether a profile or a tag may keep them out of a deployment.
	isOptional map[string]bool
	ports      *portCounter
}

// check checks a file and those that it refers to. isDeployed is false for one that services only extend.
func (c *fileChecker) check(name string, data []byte, dir string, isDeployed bool) error {
	if bytes.Count(data, []byte("\n"))+bytes.Count(data, []byte(",")) > maxSeparators {
		return fmt.Errorf("%s has more than %d lines and commas: split the stack, or move data into files of configs", name, maxSeparators)
	}
	m := measurer{anchors: map[*yaml.Node]extent{}}
	for d := yaml.NewDecoder(bytes.NewReader(data)); ; {
		var document yaml.Node
		err := d.Decode(&document)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return textfile.Explain(name, data, err)
		}
		if err := m.addDocument(&document); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if err := c.checkDocument(name, &document, dir, isDeployed); err != nil {
			return err
		}
	}
}

func (c *fileChecker) checkDocument(name string, document *yaml.Node, dir string, isDeployed bool) error {
	top := entriesOf(document)
	for _, entry := range contentOf(top["include"]) {
		paths := resolved(entry)
		if paths.Kind == yaml.MappingNode {
			paths = resolved(entriesOf(entry)["path"])
		}
		for _, path := range textsOf(paths) {
			if err := c.checkOther(absoluteIn(dir, path), isDeployed); err != nil {
				return err
			}
		}
	}
	if replacesEarlier(resolved(top["services"])) {
		clear(c.isOptional)
	}
	services := entriesOf(top["services"])
	for _, key := range slices.Sorted(maps.Keys(services)) {
		service := entriesOf(services[key])
		if isDeployed {
			mayHaveProfiles := service["profiles"] != nil || service["extends"] != nil
			c.isOptional[key] = c.isOptional[key] || mayHaveProfiles || resolved(services[key]).Tag == "!reset"
		}
		if len(c.isOptional) > maxDefinedServices {
			return fmt.Errorf("%s: the files define more than %d services: split the stack", name, maxDefinedServices)
		}
		if err := c.ports.addService(serviceRef{name, key}, service, dir); err != nil {
			return err
		}
		for _, path := range textsOf(resolved(entriesOf(service["extends"])["file"])) {
			if err := c.checkOther(absoluteIn(dir, path), false); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkOther checks an included or extended file once.
func (c *fileChecker) checkOther(name string, isDeployed bool) error {
	if c.seen[name] {
		return nil
	}
	c.seen[name] = true
	data, err := os.ReadFile(name)
	if err != nil {
		return nil //nolint:nilerr // the loader says so
	}
	data, err = textfile.Decode(name, data)
	if err != nil {
		return err
	}
	return c.check(name, data, filepath.Dir(name), isDeployed)
}

// replacesEarlier reports whether a node, which may be nil, discards the value that it would otherwise be merged with.
func replacesEarlier(n *yaml.Node) bool {
	return n != nil && (n.Tag == "!reset" || n.Tag == "!override")
}

// resolved returns the node that an alias refers to, or else n, which may be nil.
func resolved(n *yaml.Node) *yaml.Node {
	if n != nil && n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// contentOf returns the children of a node, which may be nil or an alias.
func contentOf(n *yaml.Node) []*yaml.Node {
	if n == nil {
		return nil
	}
	return resolved(n).Content
}

// entriesOf returns the values of a measured mapping by key, including merged ones. A list of mappings is merged.
func entriesOf(n *yaml.Node) map[string]*yaml.Node {
	entries := map[string]*yaml.Node{}
	addEntries(entries, n)
	return entries
}

// addEntries adds those entries of a node whose keys are new.
func addEntries(entries map[string]*yaml.Node, n *yaml.Node) {
	merged := contentOf(n)
	if n != nil && resolved(n).Kind == yaml.MappingNode {
		merged = nil
		for pair := range slices.Chunk(contentOf(n), 2) {
			if key := resolved(pair[0]).Value; key == mergeKey {
				merged = pair[1:]
			} else if entries[key] == nil {
				entries[key] = pair[1]
			}
		}
	}
	for _, one := range merged {
		addEntries(entries, one)
	}
}
