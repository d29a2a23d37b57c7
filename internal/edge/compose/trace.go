package compose

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"

	"github.com/skep-dev/skep/internal/platform/textfile"
)

// This file finds the settings that depend on stored variables. The loader does not report that, so the files are read
// a second time, with a tag in front of each stored value.

// The settings of a place that are not keys of the files.
const (
	// chosenName stands for an entry of environment or build.args whose name comes from a variable.
	chosenName = "(name)"
	// mountSource, below the setting of a mount, and imageRepository stand for parts of a value.
	mountSource, imageRepository = "source", "image.repository"
	// chosenValue stands for the value of a secret or config with the key environment.
	chosenValue = "(value)"
)

// place is a setting of the merged files, such as {"services", "web", "environment.PASSWORD"}. An entry of volumes has
// the setting "volumes.TARGET". The zero value stands for any setting.
type place struct{ section, key, setting string }

func (p place) String() string {
	return strings.Join(slices.DeleteFunc([]string{p.section, p.key, p.setting}, func(part string) bool {
		return part == "" || part == chosenValue
	}), ".")
}

// usage has the stored variables on which each place depends.
type usage map[place][]string

// merge adds the uses of a later file. It may keep one that the file overrides, but never drops one that counts.
func (u usage) merge(later usage) {
	for at, names := range later {
		isReplaced := at.section == "services" && (strings.HasPrefix(at.setting, "image") || strings.HasPrefix(at.setting, "environment."))
		if isReplaced && at.setting != "environment."+chosenName {
			delete(u, at)
		}
		u[at] = slices.Concat(u[at], names)
	}
}

func (u usage) has(name string) bool {
	for _, names := range u {
		if slices.Contains(names, name) {
			return true
		}
	}
	return false
}

// hasOutsideValues reports whether a variable has a use other than in the value of a variable or of a secret, as the host
// name in a secret URL has in a route.
func (u usage) hasOutsideValues(name string) bool {
	for at, names := range u {
		isValue := at.section == "secrets" || strings.HasPrefix(at.setting, "environment.")
		if !isValue && slices.Contains(names, name) {
			return true
		}
	}
	return false
}

// trace is the result of following the stored variables through the files.
type trace struct {
	uses usage
	// looked has all variables that the compose files refer to.
	looked map[string]bool
	// removed are the variables that an operator has removed. A reference to one is a use, even if it is unset.
	removed []string
	// followsAll makes the uses those of all variables, as markIfUnset names them, in place of the stored ones.
	followsAll bool
}

// files returns the uses in compose files that are merged in order. Their relative paths start at dir.
func (t *trace) files(texts []string, dir string, env types.Mapping) (usage, error) {
	all := usage{}
	for _, text := range texts {
		documents, err := decodeAll(text)
		if err != nil {
			return nil, err
		}
		for _, document := range documents {
			found, err := t.document(document, dir, env)
			if err != nil {
				return nil, err
			}
			all.merge(found)
		}
	}
	return all, nil
}

func (t *trace) document(document map[string]any, dir string, env types.Mapping) (usage, error) {
	own := usage{}
	for section, node := range document {
		switch {
		case slices.Contains([]string{"services", "networks", "volumes", "secrets", "configs"}, section):
			for key, object := range fieldsOf(node) {
				t.collect(own, place{section, key, ""}, object, env)
			}
		case section == extensionKey || !strings.HasPrefix(section, "x-"): // other extensions only hold anchors
			t.collect(own, place{section: section}, node, env)
		}
	}
	all := usage{}
	for _, entry := range itemsOf(document["include"]) {
		included, err := t.include(entry, dir, env)
		if err != nil {
			return nil, err
		}
		all.merge(included)
	}
	services := fieldsOf(document["services"])
	for key := range services {
		inherited, err := t.extends(key, services, all, dir, env, 0)
		if err != nil {
			return nil, err
		}
		all.merge(inherited.of(key, key))
	}
	all.merge(own)
	return all, nil
}

// of returns the uses of a service, under another key.
func (u usage) of(service, key string) usage {
	out := usage{}
	for at, names := range u {
		if at.section == "services" && at.key == service {
			out[place{"services", key, at.setting}] = names
		}
	}
	return out
}

// extends returns the uses that a service inherits. included has those of the services that its file includes.
func (t *trace) extends(key string, services map[string]any, included usage, dir string, env types.Mapping, depth int) (usage, error) {
	from := fieldsOf(services[key])["extends"]
	if from == nil {
		return usage{}, nil
	} else if depth > maxDepth {
		return nil, errors.New("services extend each other too deeply")
	}
	base, file := t.text(from, env), ""
	if fields := fieldsOf(from); fields != nil {
		base, file = t.text(fields["service"], env), t.text(fields["file"], env)
	}
	if file != "" {
		file = absoluteIn(dir, file)
		text, err := readText(file)
		documents, errDecode := decodeAll(text)
		if err := errors.Join(err, errDecode); err != nil {
			return nil, err
		}
		all := usage{}
		for _, document := range documents {
			found, err := t.base(base, fieldsOf(document["services"]), nil, filepath.Dir(file), env, depth)
			if err != nil {
				return nil, err
			}
			all.merge(found)
		}
		return all.of(base, key), nil
	}
	found, err := t.base(base, services, included, dir, env, depth)
	return found.of(base, key), err
}

// base returns all uses of a service that another one extends.
func (t *trace) base(key string, services map[string]any, included usage, dir string, env types.Mapping, depth int) (usage, error) {
	inherited, err := t.extends(key, services, included, dir, env, depth+1)
	all, own := included.of(key, key), usage{}
	t.collect(own, place{"services", key, ""}, services[key], env)
	all.merge(inherited)
	all.merge(own)
	return all, err
}

// include returns the uses in an entry of include, whose env files add variables.
func (t *trace) include(entry any, dir string, env types.Mapping) (usage, error) {
	paths := func(node any) (list []string) {
		for _, item := range itemsOf(node) {
			list = append(list, absoluteIn(dir, t.text(item, env)))
		}
		return list
	}
	fields := fieldsOf(entry)
	if fields == nil {
		fields = map[string]any{"path": entry}
	}
	var texts []string
	roots := paths(fields["project_directory"])
	for _, file := range paths(fields["path"]) {
		text, err := readText(file)
		if err != nil {
			return nil, err
		}
		texts, roots = append(texts, text), append(roots, filepath.Dir(file))
	}
	root, envFiles := cmp.Or(roots...), paths(fields["env_file"])
	if file := filepath.Join(root, ".env"); len(envFiles) == 0 && isFile(file) {
		envFiles = []string{file}
	}
	added := types.Mapping{}
	if err := readDotEnvFiles(envFiles, added, env); err != nil {
		return nil, err
	}
	return t.files(texts, root, env.Clone().Merge(added))
}

// collect adds the uses at and below a place.
func (t *trace) collect(u usage, at place, node any, env types.Mapping) {
	below := func(key string) place {
		return place{at.section, at.key, strings.TrimPrefix(at.setting+"."+key, ".")}
	}
	switch isService := at.section == "services"; {
	case isService && (at.setting == "environment" || at.setting == "build.args"):
		for name, value := range t.assignments(u, below(chosenName), node, env) {
			u[below(name)] = slices.Concat(u[below(name)], value)
		}
	case isService && at.setting == "volumes":
		for _, item := range itemsOf(node) {
			mount := t.mountTarget(item, env)
			if short, isShort := item.(string); isShort {
				source, rest := cutTemplate(short)
				t.collect(u, below(mount+"."+mountSource), source, env)
				item = rest
			}
			t.collect(u, below(mount), item, env)
		}
	case isService && at.setting == "image":
		repository, tag := cutTemplate(fmt.Sprint(node))
		for strings.Contains(t.text(tag, env), "/") { // the colon is that of a registry's port
			path, rest := cutTemplate(tag[1:])
			repository, tag = repository+":"+path, rest
		}
		_, u[place{at.section, at.key, imageRepository}] = t.substitute(repository, env)
		_, u[at] = t.substitute(tag, env)
	case fieldsOf(node) != nil:
		for key, value := range fieldsOf(node) {
			t.collect(u, below(key), value, env)
		}
	default:
		if list, isList := node.([]any); isList {
			for _, item := range list {
				t.collect(u, at, item, env)
			}
			return
		}
		text, names := t.substitute(node, env)
		u[at] = append(u[at], names...)
		if at.setting == "environment" { // of a secret or config
			_, u[place{at.section, at.key, chosenValue}] = t.lookup(text, env)
		}
	}
}

// assignments returns the uses in a list or map of variables, by variable. It adds those in their names to u.
func (t *trace) assignments(u usage, ofNames place, node any, env types.Mapping) map[string][]string {
	found := map[string][]string{}
	for name, value := range fieldsOf(node) {
		_, found[name] = t.substitute(value, env)
		if value == nil {
			_, found[name] = t.lookup(name, env)
		}
	}
	list, _ := node.([]any)
	for _, item := range list {
		text, names := t.substitute(item, env)
		if written, _, _ := strings.Cut(fmt.Sprint(item), "="); strings.Contains(written, "$") {
			u[ofNames] = append(u[ofNames], names...)
		}
		name, _, hasValue := strings.Cut(text, "=")
		found[name] = names
		if !hasValue {
			_, found[name] = t.lookup(name, env)
		}
	}
	return found
}

// cutTemplate splits a text before its first colon that is not inside a variable.
func cutTemplate(text string) (before, rest string) {
	depth := 0
	for i, r := range text {
		switch {
		case r == '{':
			depth++
		case r == '}':
			depth--
		case r == ':' && depth == 0:
			return text[:i], text[i:]
		}
	}
	return text, ""
}

// mountTarget returns the target of an entry of volumes.
func (t *trace) mountTarget(entry any, env types.Mapping) string {
	if fields := fieldsOf(entry); fields != nil {
		return path.Clean(t.text(fields["target"], env))
	}
	mount, _ := format.ParseVolume(t.text(entry, env)) // the loader has accepted it
	return path.Clean(mount.Target)
}

// lookup returns the value of a variable, or nil, and the stored variables on which it depends.
func (t *trace) lookup(name string, env types.Mapping) (value *string, names []string) {
	t.looked[name] = true
	raw, isSet := env[name]
	plain, names := untagged(raw)
	if t.followsAll {
		names = []string{markIfUnset(name, env)}
	}
	if isSet && (plain != "" || !slices.Contains(t.removed, name)) {
		value = &plain
	}
	return value, names
}

// substitute interpolates a node that is a string, and returns the stored variables on which it depends.
func (t *trace) substitute(node any, env types.Mapping) (text string, names []string) {
	source, _ := node.(string)
	if !strings.Contains(source, "$") {
		return source, nil
	}
	text, _ = template.Substitute(source, func(name string) (string, bool) { // the loader has reported errors
		value, found := t.lookup(name, env)
		names = append(names, found...)
		if value == nil {
			return "", false
		}
		return *value, true
	})
	if t.followsAll {
		names = withoutDefaults(names, source, text, env)
	}
	return text, names
}

func (t *trace) text(node any, env types.Mapping) string {
	text, _ := t.substitute(node, env)
	return text
}

// readText returns a compose file as the loader gets it.
func readText(file string) (string, error) {
	data, err := os.ReadFile(file)
	if err == nil {
		data, err = textfile.Decode(file, data)
	}
	return string(keepHashes(data)), err
}

// decodeAll returns the documents of a YAML file, with their anchors resolved.
func decodeAll(text string) (documents []map[string]any, _ error) {
	for d := yaml.NewDecoder(strings.NewReader(text)); ; {
		var document any
		if err := d.Decode(&document); errors.Is(err, io.EOF) {
			return documents, nil
		} else if err != nil {
			return nil, err
		}
		documents = append(documents, fieldsOf(document))
	}
}

// fieldsOf returns the fields of a YAML mapping, or nil for any other node.
func fieldsOf(node any) map[string]any {
	fields, _ := node.(map[string]any) // the loader refuses other keys
	return fields
}

// itemsOf returns the items of a YAML list. Any other node but null is a list of one.
func itemsOf(node any) []any {
	if list, isList := node.([]any); isList || node == nil {
		return list
	}
	return []any{node}
}

func absoluteIn(dir, file string) string {
	if filepath.IsAbs(file) {
		return file
	}
	return filepath.Join(dir, file)
}
