// Package conffile applies a daemon's configuration file to its flags. Each flag is a key of the same name, so
// there is no second list of settings. Docker's names for the same settings are accepted too, and the other keys
// of Docker's daemon.json are distinguished from misspelt keys.
//
// The package reads only the text that it is given. A File and the flags are not safe for concurrent use.
package conffile

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v4"

	"github.com/skep-dev/skep/internal/platform/textfile"
)

// Flag annotations that change how the file treats a flag.
const (
	// FlagOnly marks a flag that is not allowed in a file.
	FlagOnly = "flag-only"
	// Pairs marks a flag whose values are KEY=VALUE: the file may write them as KEY: VALUE.
	Pairs = "pairs"
	// Installed marks a flag that the packaged file sets to the annotation's value.
	Installed = "installed"
)

// Value is one value of a setting, as the flag takes it.
type Value struct {
	Text string
	Line int
}

// Setting is a file's entry for one flag.
type Setting struct {
	// Key is the name used in the file.
	Key    string
	Flag   string
	Line   int
	Values []Value
}

// Unused is a Docker key that has no effect.
type Unused struct {
	Key  string
	Line int
	// Why describes the alternative. It may be empty.
	Why string
}

// String returns the key with the explanation.
func (u Unused) String() string {
	if u.Why == "" {
		return u.Key
	}
	return u.Key + " (" + u.Why + ")"
}

// File is a parsed configuration file.
type File struct {
	Name string
	// Docker is set if the file is a Docker Engine configuration file.
	Docker   bool
	Settings []Setting
	Unused   []Unused
}

// Surroundings are the facts about the host that affect how a file is interpreted.
type Surroundings struct {
	// DockerInstalled is set if Docker Engine is installed on this host and therefore owns its addresses.
	DockerInstalled bool
	// DefaultHost is where the API listens in addition to the hosts in a Docker file.
	DefaultHost string
}

// Parse reads a file for the given flags. The error lists every problem, one per line.
func Parse(name string, data []byte, flags *pflag.FlagSet, around Surroundings) (*File, error) {
	text, err := textfile.Decode(name, data)
	if err != nil {
		return nil, err
	}
	top, err := document(name, text)
	if err != nil {
		return nil, err
	}
	r := &reader{file: &File{Name: name, Docker: ofDocker(name)}, flags: flags, around: around, seen: map[string]Setting{}}
	if top != nil {
		for i := 0; i+1 < len(top.Content); i += 2 {
			r.read(top.Content[i], top.Content[i+1])
		}
	}
	return r.file, errors.Join(r.errs...)
}

// document returns the mapping that a file consists of; nil for an empty one.
func document(name string, text []byte) (*yaml.Node, error) {
	top, err := textfile.YAML(name, text)
	if top != nil && top.Kind != yaml.MappingNode {
		return nil, fmt.Errorf("%s:%d: the file must consist of lines like `log-level: debug`", name, top.Line)
	}
	return top, err
}

// reader collects the settings of a file.
type reader struct {
	file   *File
	flags  *pflag.FlagSet
	around Surroundings
	seen   map[string]Setting // by flag
	errs   []error
}

func (r *reader) refuse(line int, format string, values ...any) {
	r.errs = append(r.errs, fmt.Errorf("%s:%d: %s", r.file.Name, line, fmt.Sprintf(format, values...)))
}

// read processes one key.
func (r *reader) read(key, value *yaml.Node) {
	value = named(value)
	name := strings.TrimSpace(key.Value)
	s := Setting{Key: name, Flag: name, Line: key.Line}
	if r.file.Docker && empty(value) {
		return // Docker's own example of a file lists every key, most without a value
	}
	if name == "proxies" && value.Kind == yaml.MappingNode { // Docker's; its members are flags
		for i := 0; i+1 < len(value.Content); i += 2 {
			r.read(value.Content[i], value.Content[i+1])
		}
		return
	}
	if known, ok := dockerKeys()[name]; ok && (r.file.Docker || !r.takes(name)) {
		value = r.translate(&s, known(r, value), value)
		if value == nil {
			return
		}
	}
	f := r.flags.Lookup(s.Flag)
	if r.file.Docker && !r.takes(s.Flag) { // a newer Docker key: Docker itself rejects unknown keys
		r.file.Unused = append(r.file.Unused, Unused{Key: name, Line: key.Line})
		return
	}
	if !r.takes(s.Flag) {
		r.unknown(key.Line, name, f != nil)
		return
	}
	if value.Kind == yaml.ScalarNode && value.Tag == "!!null" {
		return // a key without a value
	}
	if former, ok := r.seen[s.Flag]; ok {
		r.refuse(key.Line, "%s is set twice: line %d sets it as well", name, former.Line)
		return
	}
	var ok bool
	s.Values, ok = r.values(&s, f, value)
	if ok {
		r.seen[s.Flag] = s
		r.file.Settings = append(r.file.Settings, s)
	}
}

// named resolves an alias. The result is never an alias.
func named(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// translate converts a Docker key to a setting and returns its value, or nil if it has no effect.
func (r *reader) translate(s *Setting, m meaning, value *yaml.Node) *yaml.Node {
	switch {
	case m.same:
		return nil
	case m.flag == "" || !r.takes(m.flag):
		r.file.Unused = append(r.file.Unused, Unused{Key: s.Key, Line: s.Line, Why: m.why})
		return nil
	}
	s.Flag = m.flag
	if m.value != nil {
		return m.value
	}
	return value
}

// takes reports whether a flag is allowed in a file.
func (r *reader) takes(flag string) bool {
	f := r.flags.Lookup(flag)
	return f != nil && f.Annotations[FlagOnly] == nil
}

func (r *reader) unknown(line int, key string, isFlag bool) {
	if isFlag {
		r.refuse(line, "%s is possible only as a flag of the command", key)
		return
	}
	if best := textfile.Similar(key, Keys(r.flags)); best != "" {
		r.refuse(line, "there is no key %q; did you mean %s?", key, best)
		return
	}
	r.refuse(line, "there is no key %q: the keys are the names of the flags that `skep daemon --help` lists", key)
}

// Keys returns the sorted names of the flags that are allowed in a file.
func Keys(flags *pflag.FlagSet) (keys []string) {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Annotations[FlagOnly] == nil {
			keys = append(keys, f.Name)
		}
	})
	slices.Sort(keys)
	return keys
}

// values returns the values of a setting if the flag can take them.
func (r *reader) values(s *Setting, f *pflag.Flag, value *yaml.Node) ([]Value, bool) {
	_, many := f.Value.(pflag.SliceValue)
	var out []Value
	switch {
	case value.Kind == yaml.ScalarNode:
		out = append(out, Value{scalar(f, value), value.Line})
	case !many:
		r.refuse(s.Line, "%s takes one value, such as `%s: %s`", s.Key, s.Key, example(f))
		return nil, false
	case value.Kind == yaml.MappingNode && f.Annotations[Pairs] != nil:
		for i := 0; i+1 < len(value.Content); i += 2 {
			k, v := value.Content[i], named(value.Content[i+1])
			if v.Kind != yaml.ScalarNode {
				r.refuse(v.Line, "%s: the value of %s must be a string", s.Key, k.Value)
				return nil, false
			}
			out = append(out, Value{k.Value + "=" + v.Value, k.Line})
		}
	case value.Kind == yaml.SequenceNode:
		for _, v := range value.Content {
			v = named(v)
			switch {
			case v.Kind == yaml.MappingNode && len(v.Content) == 2 && v.Content[1].Kind == yaml.ScalarNode && f.Annotations[Pairs] != nil:
				out = append(out, Value{v.Content[0].Value + "=" + v.Content[1].Value, v.Line})
			case v.Kind == yaml.ScalarNode:
				out = append(out, Value{v.Value, v.Line})
			default:
				r.refuse(v.Line, "%s takes a list of strings: put each in quotes", s.Key)
				return nil, false
			}
		}
	default:
		r.refuse(s.Line, "%s takes a list, such as `%s: [\"…\"]`", s.Key, s.Key)
		return nil, false
	}
	if many {
		return out, true
	}
	before := f.Value.String()
	err := f.Value.Set(out[0].Text)
	_ = f.Value.Set(before) // the flag held this value before
	if err != nil {
		r.refuse(s.Line, "%s: %q is not possible: it must be %s", s.Key, out[0].Text, form(f))
		return nil, false
	}
	return out, true
}

// scalar returns a value in the flag's syntax. YAML has more spellings of booleans than flags do.
func scalar(f *pflag.Flag, value *yaml.Node) string {
	if f.Value.Type() != "bool" {
		return value.Value
	}
	switch strings.ToLower(value.Value) {
	case "yes", "on":
		return "true"
	case "no", "off":
		return "false"
	}
	return strings.ToLower(value.Value)
}

// form describes the values that a flag accepts.
func form(f *pflag.Flag) string {
	switch f.Value.Type() {
	case "bool":
		return "true or false"
	case "duration":
		return "a duration, such as 168h or 30m"
	case "int", "uint", "int64", "uint64":
		return "a whole number"
	}
	return "a " + f.Value.Type()
}

func example(f *pflag.Flag) string {
	if f.DefValue != "" {
		return f.DefValue
	}
	return "…"
}

// empty reports whether Docker treats a value as unset.
func empty(n *yaml.Node) bool {
	return n.Kind == yaml.ScalarNode && (n.Value == "" || n.Tag == "!!null") || n.Kind != yaml.ScalarNode && len(n.Content) == 0
}

// Apply sets the flags that the file names, except those that were given on the command line.
func (f *File) Apply(flags *pflag.FlagSet) error {
	for _, s := range f.Settings {
		flag := flags.Lookup(s.Flag)
		if flag.Changed {
			continue
		}
		texts := make([]string, len(s.Values))
		for i, v := range s.Values {
			texts[i] = v.Text
		}
		var err error
		if many, ok := flag.Value.(pflag.SliceValue); ok {
			err = many.Replace(texts)
		} else {
			err = flag.Value.Set(texts[0])
		}
		if err != nil {
			return fmt.Errorf("%s:%d: %s: %w", f.Name, s.Line, s.Key, err)
		}
	}
	return nil
}

// Find returns the setting of a flag and the line of one of its values.
func (f *File) Find(flag, value string) (s Setting, line int, ok bool) {
	i := slices.IndexFunc(f.Settings, func(s Setting) bool { return s.Flag == flag })
	if i < 0 {
		return s, 0, false
	}
	s = f.Settings[i]
	line = s.Line
	for _, v := range s.Values {
		if v.Text == value {
			line = v.Line
		}
	}
	return s, line, true
}

// Drop removes a value from the file's settings, or all values of the flag if value is not among them.
func (f *File) Drop(flag, value, why string) {
	i := slices.IndexFunc(f.Settings, func(s Setting) bool { return s.Flag == flag })
	if i < 0 {
		return
	}
	s := f.Settings[i]
	f.Unused = append(f.Unused, Unused{Key: s.Key, Line: s.Line, Why: why})
	s.Values = slices.DeleteFunc(slices.Clone(s.Values), func(v Value) bool { return v.Text == value })
	if len(s.Values) == 0 || len(s.Values) == len(f.Settings[i].Values) {
		f.Settings = slices.Delete(f.Settings, i, i+1)
		return
	}
	f.Settings[i] = s
}
