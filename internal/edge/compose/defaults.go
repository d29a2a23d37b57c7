package compose

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"
)

// Default is a place in a service where the default of a variable is used, as in ${TAG:-latest}.
type Default struct {
	Variable string
	// Service is the key of the service. Setting is the path below it, such as "volumes" or "environment.PASSWORD".
	Service, Setting string
}

// withDefault matches an escaped dollar sign, or the beginning of a variable that has a default.
var withDefault = regexp.MustCompile(`\$\$|\$\{(\w+)(:?)-`)

// findDefaults returns the defaults that the services of a compose file use.
func findDefaults(text []byte, values types.Mapping) (found []Default) {
	var file struct {
		Services map[string]any `yaml:"services"`
	}
	if !withDefault.Match(text) || yaml.Unmarshal(text, &file) != nil { // the loader reports errors
		return nil
	}
	for _, key := range slices.Sorted(maps.Keys(file.Services)) {
		eachSetting("", file.Services[key], func(setting, value string) {
			for _, match := range withDefault.FindAllStringSubmatch(value, -1) {
				name, replacesEmpty := match[1], match[2] != ""
				if given, isSet := values[name]; name != "" && (!isSet || given == "" && replacesEmpty) {
					found = append(found, Default{Variable: name, Service: key, Setting: setting})
				}
			}
		})
	}
	return found
}

// eachSetting calls see for each string below a path. Variables and labels have the same paths in a list as in a map.
func eachSetting(path string, node any, see func(setting, value string)) {
	switch node := node.(type) {
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(node)) {
			eachSetting(strings.TrimPrefix(path+"."+key, "."), node[key], see)
		}
	case []any:
		for _, item := range node {
			eachSetting(path, item, see)
		}
	case string:
		if key, _, _ := strings.Cut(node, "="); path == "environment" || path == "labels" || path == "deploy.labels" {
			path += "." + key
		}
		see(path, node)
	}
}
