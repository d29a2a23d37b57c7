package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"go.yaml.in/yaml/v4"
)

// YAML parses a decoded configuration file, and returns its top node, or nil if it is empty.
func YAML(name string, text []byte) (*yaml.Node, error) {
	d := yaml.NewDecoder(bytes.NewReader(text))
	var first, second yaml.Node
	err := d.Decode(&first)
	if errors.Is(err, io.EOF) {
		return nil, nil //nolint:nilnil // nothing is set
	}
	if err == nil {
		err = d.Decode(&second)
		if errors.Is(err, io.EOF) {
			err = nil
		} else if err == nil {
			return nil, fmt.Errorf("%s:%d: a second document begins here: a configuration file has one", name, second.Line)
		}
	}
	if err != nil {
		if found := Explain(name, text, err); found != nil {
			return nil, found
		}
		return nil, fmt.Errorf("%s: this is neither YAML nor JSON: %s. Put a value in quotes that begins with one of * & "+
			"! %% @ [ { or has a colon and a space",
			name, strings.TrimPrefix(err.Error(), "yaml: "))
	}
	top := first.Content[0]
	if top.Kind == yaml.ScalarNode && top.Tag == "!!null" {
		return nil, nil //nolint:nilnil // nothing is set
	}
	return top, nil
}
