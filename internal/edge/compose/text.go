package compose

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"go.yaml.in/yaml/v4"

	"github.com/skep-dev/skep/internal/platform/textfile"
)

// maxDepth is far above the nesting of real files. The loader's time grows with a power of the depth: minutes for
// a few kilobytes.
const maxDepth = 64

// checkFile rejects a compose file that is nested too deeply or has an unknown encoding. It also checks included
// and extended files, which the loader reads directly. Missing files and invalid YAML are left to the loader to
// report.
func checkFile(name string, data []byte, dir string, seen map[string]bool) error {
	d := yaml.NewDecoder(bytes.NewReader(data))
	for {
		var document yaml.Node
		err := d.Decode(&document)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return textfile.Explain(name, data, err)
		}
		if n := deepest(&document, 0); n != nil {
			return fmt.Errorf("%s: line %d is nested more than %d levels deep", name, n.Line, maxDepth)
		}
		for _, other := range others(&document) {
			if !filepath.IsAbs(other) {
				other = filepath.Join(dir, other)
			}
			if seen[other] {
				continue
			}
			seen[other] = true
			data, err := os.ReadFile(other)
			if err != nil {
				continue
			}
			if data, err = textfile.Decode(other, data); err != nil {
				return err
			}
			if err := checkFile(other, data, filepath.Dir(other), seen); err != nil {
				return err
			}
		}
	}
}

// others returns the files that a compose file includes and extends, with the paths as written. Malformed entries
// are left to the loader to reject.
func others(document *yaml.Node) (files []string) {
	var top struct {
		Include  []yaml.Node
		Services map[string]struct{ Extends yaml.Node }
	}
	_ = document.Decode(&top)
	for _, n := range top.Include {
		var long struct{ Path yaml.Node }
		if n.Kind == yaml.MappingNode && n.Decode(&long) == nil {
			n = long.Path
		}
		if n.Kind == yaml.ScalarNode {
			files = append(files, n.Value)
		}
		for _, one := range n.Content {
			files = append(files, one.Value)
		}
	}
	for _, s := range top.Services {
		var from struct{ File string }
		if s.Extends.Decode(&from) == nil && from.File != "" {
			files = append(files, from.File)
		}
	}
	return files
}

// deepest returns a node below the allowed depth, or nil.
func deepest(n *yaml.Node, depth int) *yaml.Node {
	if depth > maxDepth {
		return n
	}
	for _, below := range n.Content {
		if found := deepest(below, depth+1); found != nil {
			return found
		}
	}
	return nil
}
