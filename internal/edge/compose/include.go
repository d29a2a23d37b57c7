package compose

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/skep-dev/skep/internal/platform/textfile"
)

// includes supports included compose files and their env files in any encoding. The loader reads included files
// directly, and env files only as UTF-8, so it is given UTF-8 copies and compose files that reference them.
type includes struct {
	copies map[string]*os.File // by the path of the original
	known  map[string]string   // replacement path of each visited compose file
	// envFiles are the env files of the includes that exist, each after those of the file that includes it.
	envFiles []string
}

func newIncludes() *includes {
	return &includes{copies: map[string]*os.File{}, known: map[string]string{}}
}

// close removes the copies.
func (c *includes) close() {
	for _, f := range c.copies {
		discard(f)
	}
}

// named replaces the paths of copies in a loader error with the original file names.
func (c *includes) named(err error) error {
	text := err.Error()
	for name, f := range c.copies {
		text = strings.ReplaceAll(text, pathOf(f), name)
	}
	if text == err.Error() {
		return err
	}
	return errors.New(text)
}

// rewrite returns a compose file in dir with its includes redirected to copies where needed, or data unchanged.
// Invalid YAML is left to the loader to reject.
func (c *includes) rewrite(data []byte, dir string) ([]byte, error) {
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	changed := false
	for d := yaml.NewDecoder(bytes.NewReader(data)); ; {
		var document yaml.Node
		if err := d.Decode(&document); errors.Is(err, io.EOF) {
			break
		} else if err != nil || len(document.Content) != 1 {
			return data, nil //nolint:nilerr // documented
		}
		if list := valueOf(document.Content[0], "include"); list != nil {
			for _, entry := range list.Content {
				different, err := c.entry(entry, dir)
				if err != nil {
					return nil, err
				}
				changed = changed || different
			}
		}
		if err := encoder.Encode(&document); err != nil {
			return data, nil //nolint:nilerr // documented
		}
	}
	if !changed {
		return data, nil
	}
	return out.Bytes(), encoder.Close()
}

// entry redirects one include element to copies, if any of its files or their nested includes needs one.
func (c *includes) entry(n *yaml.Node, dir string) (changed bool, err error) {
	within := func(dir string, paths []string) []string {
		for i, path := range paths {
			if !filepath.IsAbs(path) {
				paths[i] = filepath.Join(dir, path)
			}
		}
		return paths
	}
	files, envs, root := within(dir, textsOf(n)), []string{}, []string{}
	if n.Kind == yaml.MappingNode {
		files, envs = within(dir, textsOf(valueOf(n, "path"))), within(dir, textsOf(valueOf(n, "env_file")))
		root = within(dir, textsOf(valueOf(n, "project_directory")))
	}
	if len(files) == 0 {
		return false, nil
	}
	if len(root) == 0 {
		root = []string{filepath.Dir(files[0])}
	}
	if dotenv := filepath.Join(root[0], ".env"); len(envs) == 0 && isFile(dotenv) {
		envs = []string{dotenv}
	}
	c.envFiles = append(c.envFiles, slices.DeleteFunc(slices.Clone(envs), func(path string) bool { return !isFile(path) })...)
	before := slices.Concat(files, envs)
	for i := range files {
		files[i], err = c.composeFile(files[i], root[0])
		if err != nil {
			return false, err
		}
	}
	for i := range envs {
		envs[i], err = c.envFile(envs[i])
		if err != nil {
			return false, err
		}
	}
	if slices.Equal(before, slices.Concat(files, envs)) {
		return false, nil
	}
	return true, n.Encode(map[string]any{"path": files, "project_directory": root[0], "env_file": envs})
}

// composeFile returns the path to read in place of an included compose file, whose own includes are
// relative to root.
func (c *includes) composeFile(name, root string) (string, error) {
	if path, ok := c.known[name]; ok {
		return path, nil
	}
	c.known[name] = name // the loader rejects include cycles
	data, err := os.ReadFile(name)
	if err != nil {
		return name, nil //nolint:nilerr // the loader says so
	}
	plain, err := textfile.Decode(name, data)
	if err != nil {
		return "", err
	}
	if hasFileEntries(plain) { // the loader would drop them
		return "", fmt.Errorf("%s: an included file cannot have entries of x-skep.files: move them to the first compose file, "+
			"with paths relative to that", name)
	}
	rewritten, err := c.rewrite(keepHashes(plain), root)
	if err != nil || bytes.Equal(rewritten, data) {
		return name, err
	}
	c.known[name], err = c.copied(name, rewritten)
	return c.known[name], err
}

// envFile returns the path to read in place of an env file.
func (c *includes) envFile(name string) (string, error) {
	data, err := os.ReadFile(name)
	if err != nil {
		return name, nil //nolint:nilerr // the loader says so
	}
	plain, err := textfile.Decode(name, data)
	if err != nil || bytes.Equal(plain, data) {
		return name, err
	}
	return c.copied(name, plain)
}

// copied returns the path of a private copy of a file.
func (c *includes) copied(name string, data []byte) (string, error) {
	if f, ok := c.copies[name]; ok {
		return pathOf(f), nil
	}
	f, err := privateFile()
	if err != nil {
		return "", fmt.Errorf("convert %s to UTF-8: %w", name, err)
	}
	c.copies[name] = f
	if _, err := f.Write(data); err != nil {
		return "", fmt.Errorf("convert %s to UTF-8: %w", name, err)
	}
	return pathOf(f), nil
}

// valueOf returns the value of a key of a mapping, nil if there is none.
func valueOf(n *yaml.Node, key string) *yaml.Node {
	for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		if n.Content[i].Value == key {
			return n.Content[i+1]
		}
	}
	return nil
}

// textsOf returns a string, or the strings of a list.
func textsOf(n *yaml.Node) []string {
	switch {
	case n == nil:
		return nil
	case n.Kind == yaml.ScalarNode:
		return []string{n.Value}
	case n.Kind != yaml.SequenceNode:
		return nil
	}
	var out []string
	for _, one := range n.Content {
		out = append(out, one.Value)
	}
	return out
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.IsDir()
}

// hasFileEntries reports whether a compose file has entries below x-skep.files.
func hasFileEntries(data []byte) bool {
	var file struct {
		Extension struct{ Files map[string]any } `yaml:"x-skep"`
	}
	return yaml.Unmarshal(data, &file) == nil && len(file.Extension.Files) > 0
}
