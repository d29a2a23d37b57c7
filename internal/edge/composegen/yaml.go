package composegen

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"
)

// mapping is a YAML mapping that keeps the order of its keys.
type mapping []entry

type entry struct {
	key   string
	value any
}

// words is a list that is written on one line.
type words []string

// size is a number of bytes.
type size int64

func (s size) String() string {
	n, unit := int64(s), ""
	for _, next := range []string{"K", "M", "G"} {
		if n <= 0 || n%1024 != 0 {
			break
		}
		n, unit = n/1024, next
	}
	return fmt.Sprint(n, unit)
}

func (m mapping) index(key string) int {
	return slices.IndexFunc(m, func(e entry) bool { return e.key == key })
}

// put adds a key, or replaces its value.
func (m *mapping) put(key string, value any) {
	if i := m.index(key); i >= 0 {
		(*m)[i].value = value
		return
	}
	*m = append(*m, entry{key, value})
}

// set is put, but omits zero and empty values. A pointer to a zero value is written.
func (m *mapping) set(key string, value any) {
	switch v := reflect.ValueOf(value); {
	case v.IsZero(), (v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.Len() == 0:
	case v.Kind() == reflect.Pointer:
		m.put(key, v.Elem().Interface())
	default:
		m.put(key, value)
	}
}

// sorted returns the pairs of a map in order, without some keys.
func sorted(pairs map[string]string, without ...string) (out mapping) {
	for _, key := range slices.Sorted(maps.Keys(pairs)) {
		if !slices.Contains(without, key) {
			out = append(out, entry{key, pairs[key]})
		}
	}
	return out
}

func encode(m mapping) (string, error) {
	var out strings.Builder
	e := yaml.NewEncoder(&out)
	e.SetIndent(2)
	err := errors.Join(e.Encode(nodeOf(m)), e.Close())
	return out.String(), err
}

// nodeOf converts a value. It doubles each $ in strings, since the loader interpolates them; it does not interpolate keys.
func nodeOf(value any) *yaml.Node {
	switch v := value.(type) {
	case nil:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: "null"}
	case mapping:
		n := &yaml.Node{Kind: yaml.MappingNode}
		for _, e := range v {
			n.Content = append(n.Content, stringNode(e.key), nodeOf(e.value))
		}
		return n
	case words:
		n := nodeOf([]string(v))
		n.Style = yaml.FlowStyle
		return n
	case os.FileMode:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprintf("0%o", uint32(v))}
	case time.Duration, size:
		return stringNode(fmt.Sprint(v))
	}
	v := reflect.ValueOf(value)
	if v.Kind() == reflect.String {
		return stringNode(strings.ReplaceAll(v.String(), "$", "$$"))
	}
	if v.Kind() != reflect.Slice {
		return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(value)}
	}
	n := &yaml.Node{Kind: yaml.SequenceNode}
	for i := range v.Len() {
		n.Content = append(n.Content, nodeOf(v.Index(i).Interface()))
	}
	return n
}

// stringNode quotes text with line breaks, which browsers would otherwise normalize.
func stringNode(text string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text}
	if strings.ContainsAny(text, "\r\n") {
		n.Style = yaml.DoubleQuotedStyle
	}
	return n
}
