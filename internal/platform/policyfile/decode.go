package policyfile

import (
	"errors"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/skep-dev/skep/internal/platform/textfile"
)

// Bounds for a file that aliases inflate, and for the errors that are shown and sought.
const (
	maxValues = 200_000
	maxBytes  = 16 << 20
	maxErrors = 20
	maxSought = 1000
)

// field is a key of a mapping.
type field struct {
	name  string
	tag   reflect.StructTag
	value reflect.Value
}

// fieldsOf yields the keys of a struct, including those of inline structs.
func fieldsOf(v reflect.Value) iter.Seq[field] {
	return func(yield func(field) bool) {
		for _, f := range reflect.VisibleFields(v.Type()) {
			name, _, _ := strings.Cut(f.Tag.Get("yaml"), ",")
			if name != "" {
				if !yield(field{name, f.Tag, v.FieldByIndex(f.Index)}) {
					return
				}
				continue
			}
			for inner := range fieldsOf(v.FieldByIndex(f.Index)) {
				if !yield(inner) {
					return
				}
			}
		}
	}
}

// decoder fills the types of the format from YAML. Unlike the library's, it reports every problem with its line and in
// the file's own terms, and accepts no key without a value, which would silently lift a restriction.
type decoder struct {
	name   string
	errs   []error
	values int
	bytes  int
}

func (d *decoder) refuse(line int, format string, args ...any) {
	d.errs = append(d.errs, fmt.Errorf("%s:%d: %s", d.name, line, fmt.Sprintf(format, args...)))
}

// hasGivenUp reports whether the rest of the file is not worth reading.
func (d *decoder) hasGivenUp() bool { return len(d.errs) >= maxSought || d.isTooLarge() }

func (d *decoder) isTooLarge() bool { return d.values >= maxValues || d.bytes > maxBytes }

func (d *decoder) err() error {
	if d.isTooLarge() {
		return fmt.Errorf("%s has more than %d values or %d MiB: split it by section", d.name, maxValues, maxBytes>>20)
	}
	if len(d.errs) >= maxSought {
		return errors.Join(append(d.errs[:maxErrors], fmt.Errorf("%s: and many more errors", d.name))...)
	}
	if more := len(d.errs) - maxErrors; more > 0 {
		return errors.Join(append(d.errs[:maxErrors], fmt.Errorf("%s: and %d more errors", d.name, more))...)
	}
	return errors.Join(d.errs...)
}

func resolve(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// decode sets v, the value of a key, from a node.
func (d *decoder) decode(key string, n *yaml.Node, v reflect.Value) {
	n = resolve(n)
	d.values, d.bytes = d.values+1, d.bytes+len(n.Value)
	if d.hasGivenUp() {
		return
	}
	if v.Kind() == reflect.Pointer {
		v.Set(reflect.New(v.Type().Elem()))
		v = v.Elem()
	}
	switch {
	case isNull(n) || n.Kind == yaml.ScalarNode && strings.TrimSpace(n.Value) == "":
		d.refuse(n.Line, "%s has no value: give it one, or remove the key. An empty list is written []", key)
	case v.Kind() == reflect.Struct:
		d.mapping(key, n, v)
	case v.Kind() == reflect.Slice:
		d.sequence(key, n, v)
	case n.Kind != yaml.ScalarNode:
		d.refuse(n.Line, "%s takes one value: put it in quotes if it begins with [ or { or has a colon and a space", key)
	default:
		d.scalar(key, n, v)
	}
}

func (d *decoder) sequence(key string, n *yaml.Node, v reflect.Value) {
	items := n.Content
	switch {
	case n.Kind == yaml.ScalarNode && v.Type().Elem().Kind() == reflect.String:
		items = []*yaml.Node{n}
	case n.Kind != yaml.SequenceNode:
		d.refuse(n.Line, "%s takes a list: begin each entry with a dash", key)
		return
	}
	v.Set(reflect.MakeSlice(v.Type(), len(items), len(items)))
	for i, item := range items {
		if d.hasGivenUp() {
			return
		}
		d.decode("an entry of "+key, item, v.Index(i))
	}
}

func (d *decoder) mapping(key string, n *yaml.Node, v reflect.Value) {
	fields := slices.Collect(fieldsOf(v))
	var names []string
	for _, f := range fields {
		names = append(names, f.name)
	}
	if n.Kind != yaml.MappingNode {
		d.refuse(n.Line, "%s must consist of keys with values, such as `%s: …`", key, names[0])
		return
	}
	lines, known := map[string]int{}, true
	for pair := range slices.Chunk(n.Content, 2) {
		d.bytes += len(pair[0].Value)
		if d.hasGivenUp() {
			return
		}
		name := strings.ReplaceAll(strings.TrimSpace(pair[0].Value), "_", "-")
		i := slices.Index(names, name)
		switch {
		case i < 0 && textfile.Similar(name, names) != "":
			d.refuse(pair[0].Line, "there is no key %q in %s; did you mean %s?", pair[0].Value, key, textfile.Similar(name, names))
		case i < 0:
			d.refuse(pair[0].Line, "there is no key %q in %s: its keys are %s", pair[0].Value, key, strings.Join(names, ", "))
		case lines[name] != 0:
			d.refuse(pair[0].Line, "%s is set twice: line %d sets it as well", name, lines[name])
		default:
			lines[name] = pair[0].Line
			d.decode(name, pair[1], fields[i].value)
		}
		known = known && i >= 0
	}
	for _, f := range fields {
		if known && f.tag.Get("required") != "" && lines[f.name] == 0 {
			d.refuse(n.Line, "%s needs the key %s", key, f.name)
		}
	}
}

func (d *decoder) scalar(key string, n *yaml.Node, v reflect.Value) {
	text := strings.TrimSpace(n.Value)
	switch v.Kind() {
	case reflect.Bool:
		yes, no := slices.Contains([]string{"true", "yes", "on"}, strings.ToLower(text)), []string{"false", "no", "off"}
		if v.SetBool(yes); !yes && !slices.Contains(no, strings.ToLower(text)) {
			d.refuse(n.Line, "%s: %q must be true or false", key, text)
		}
	case reflect.Int:
		if text != strconv.Itoa(version) {
			d.refuse(n.Line, "%s: this version of Skep reads only version %d, not %s", key, version, text)
		}
		v.SetInt(version)
	default:
		v.SetString(text)
		if q, ok := reflect.TypeAssert[quantity](v); ok {
			if _, err := q.amount().Parse(text); err != nil {
				d.refuse(n.Line, "%s: %s: %v", key, text, err)
			}
		}
	}
}
