package composegen

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/edge/compose"
)

// Specs are merged and compared as decoded JSON, so that no field of the API can be overlooked.

func treeOf(spec swarm.ServiceSpec) (tree any, err error) {
	data, err := json.Marshal(spec)
	if err != nil {
		return nil, err
	}
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	err = d.Decode(&tree)
	return tree, err
}

// mergeTrees returns current with the changes from base to edited. nil is a missing value.
func mergeTrees(base, edited, current any) any {
	if reflect.DeepEqual(base, edited) {
		return current
	}
	switch now := current.(type) {
	case map[string]any:
		from, _ := base.(map[string]any)
		to, _ := edited.(map[string]any)
		out := maps.Clone(now)
		for _, key := range slices.Concat(slices.Collect(maps.Keys(from)), slices.Collect(maps.Keys(to))) {
			out[key] = mergeTrees(from[key], to[key], now[key])
			if out[key] == nil {
				delete(out, key)
			}
		}
		if edited == nil && isZero(out) {
			return nil
		}
		return out
	case []any:
		if len(now) > 0 && identity(now[0]) != "" {
			from, _ := base.([]any)
			to, _ := edited.([]any)
			return mergeLists(from, to, now)
		}
	}
	return edited
}

// mergeLists merges lists whose elements have an identity.
func mergeLists(base, edited, current []any) (out []any) {
	for _, element := range edited {
		if merged := mergeTrees(find(base, element), element, find(current, element)); merged != nil {
			out = append(out, merged)
		}
	}
	for _, element := range current {
		if find(base, element) == nil && find(edited, element) == nil {
			out = append(out, element)
		}
	}
	return out
}

// identity identifies a mount, a network attachment, or a reference to a secret or config. It is "" for other values.
func identity(value any) string {
	object, _ := value.(map[string]any)
	file, _ := object["File"].(map[string]any)
	for _, key := range []string{"Target", "SecretName", "ConfigName"} {
		if object[key] != nil {
			return fmt.Sprintln(object[key], object["Type"], object["Source"], file["Name"])
		}
	}
	return ""
}

// find returns the element of a list that has the identity of a value, or is equal to one that has none.
func find(list []any, value any) any {
	id := identity(value)
	for _, element := range list {
		if id != "" && identity(element) == id || reflect.DeepEqual(element, value) {
			return element
		}
	}
	return nil
}

// missingFrom returns the paths of the settings that current has and base lacks.
func missingFrom(base, current any, path string) (paths []string) {
	if isZero(current) {
		return nil
	}
	switch now := current.(type) {
	case map[string]any:
		from, _ := base.(map[string]any)
		for key, value := range now {
			if !derived(key, value) {
				paths = append(paths, missingFrom(from[key], value, path+"."+key)...)
			}
		}
	case []any:
		from, _ := base.([]any)
		for _, element := range now {
			paths = append(paths, missingFrom(find(from, element), element, path)...)
		}
	default:
		if base != current {
			paths = []string{strings.TrimPrefix(strings.TrimPrefix(path, ".TaskTemplate"), ".")}
		}
	}
	return paths
}

// derived reports whether a deployment or the swarm sets a field, so that no file needs to.
func derived(key string, value any) bool {
	return slices.Contains([]string{"Image", compose.LabelImage, "Platforms", "SecretID", "ConfigID", "ForceUpdate", "Runtime"}, key) ||
		key == "Isolation" && value == "default"
}

func isZero(value any) bool {
	switch v := value.(type) {
	case map[string]any:
		return !slices.ContainsFunc(slices.Collect(maps.Values(v)), func(below any) bool { return !isZero(below) })
	case []any:
		return len(v) == 0
	}
	return value == nil || value == "" || value == false || value == json.Number("0")
}
