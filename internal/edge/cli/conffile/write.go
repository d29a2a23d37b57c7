package conffile

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v4"
)

// Write returns a file with the flags that differ from their defaults.
func Write(flags *pflag.FlagSet) ([]byte, error) {
	var out bytes.Buffer
	for _, key := range Keys(flags) {
		f := flags.Lookup(key)
		if f.Value.String() == f.DefValue {
			continue
		}
		line, err := line(key, f.Value)
		if err != nil {
			return nil, err
		}
		out.WriteString(line)
	}
	return out.Bytes(), nil
}

// Values returns the same settings, for JSON.
func Values(flags *pflag.FlagSet) map[string]any {
	out := map[string]any{}
	for _, key := range Keys(flags) {
		f := flags.Lookup(key)
		if f.Value.String() == f.DefValue {
			continue
		}
		if many, ok := f.Value.(pflag.SliceValue); ok {
			out[key] = many.GetSlice()
		} else if f.Value.Type() == "bool" {
			out[key] = f.Value.String() == "true"
		} else {
			out[key] = f.Value.String()
		}
	}
	return out
}

// Sample returns a file that documents every flag. Settings are commented out, except those marked as Installed.
func Sample(flags *pflag.FlagSet) (string, error) {
	var out strings.Builder
	for _, key := range Keys(flags) {
		f := flags.Lookup(key)
		line, err := line(key, f.Value)
		if err != nil {
			return "", err
		}
		out.WriteString("\n")
		for _, text := range wrap(strings.TrimSuffix(f.Usage, " (repeatable)"), 98) {
			out.WriteString("# " + text + "\n")
		}
		if set := f.Annotations[Installed]; set != nil {
			line = key + ": " + set[0] + "\n#" + line
		} else {
			line = "#" + line
		}
		out.WriteString(line)
	}
	return out.String(), nil
}

// line formats a setting as a line of the file.
func line(key string, value pflag.Value) (string, error) {
	n := &yaml.Node{Kind: yaml.ScalarNode, Value: value.String()}
	if many, ok := value.(pflag.SliceValue); ok {
		n = list(0, many.GetSlice()...)
		n.Style = yaml.FlowStyle
		for _, v := range n.Content {
			v.Style = yaml.DoubleQuotedStyle
		}
	} else if !slices.Contains([]string{"bool", "duration", "int", "uint", "int64", "uint64"}, value.Type()) {
		n.Tag = "!!str"
		if strings.Contains(n.Value, "\n") { // a block would take several lines
			n.Style = yaml.DoubleQuotedStyle
		}
	}
	data, err := yaml.Marshal(n)
	if err != nil {
		return "", fmt.Errorf("write %s: %w", key, err)
	}
	return key + ": " + string(data), nil
}

// wrap breaks text into lines of at most width characters.
func wrap(text string, width int) (lines []string) {
	for word := range strings.FieldsSeq(text) {
		if n := len(lines); n > 0 && len(lines[n-1])+1+len(word) <= width {
			lines[n-1] += " " + word
			continue
		}
		lines = append(lines, word)
	}
	return lines
}
