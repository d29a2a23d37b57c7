package compose

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/sirupsen/logrus" //nolint:depguard // the loader logs with it
	"go.yaml.in/yaml/v4"

	"github.com/skep-dev/skep/internal/core/phrase"
)

// hash matches the prefix of a password hash from crypt, bcrypt, htpasswd or argon2.
const hash = `\$(?:1|2[abxy]?|5|6|7|y|apr1|sha1|argon2(?:id|i|d))\$`

// keepHashes preserves password hashes that are the default of a variable, as in ${HASH:-$2y$05$…}. `docker stack
// deploy` does the same; the loader would treat the text after each $ as a variable.
func keepHashes(data []byte) []byte {
	return regexp.MustCompile(`(\$\{\w+:?-)([^{}$]*`+hash+`[^{}]*)\}`).ReplaceAllFunc(data, func(found []byte) []byte {
		name, value, _ := bytes.Cut(found, []byte("-"))
		if bytes.Contains(value, []byte("$$")) {
			return found // the author has already handled it
		}
		return slices.Concat(name, []byte("-"), bytes.ReplaceAll(value, []byte("$"), []byte("$$")))
	})
}

// listener captures the loader's log, whose lines name no key and are often repeated.
type listener struct {
	lines []string
	// inValues are the unset variables that env files refer to. Their names may be parts of passwords.
	inValues []string
}

// inValuesField is the field of a log entry that adds to listener.inValues.
const inValuesField = "unset"

// logUnset passes the note about an env file to the current listener.
func logUnset(note string, names []string) { logrus.WithField(inValuesField, names).Warn(note) }

// unsetNames returns the variables that the lines report as unset.
func (l *listener) unsetNames() (names []string) {
	for _, line := range l.lines {
		if m := unset.FindStringSubmatch(line); m != nil {
			names = append(names, strings.Trim(m[1], `"`))
		}
	}
	return names
}

// listen captures the loader's log until stop is called.
func listen() (l *listener, stop func()) {
	l = new(listener)
	log := logrus.StandardLogger()
	out, hooks := log.Out, log.ReplaceHooks(logrus.LevelHooks{logrus.WarnLevel: {l}})
	log.SetOutput(io.Discard)
	return l, func() {
		log.SetOutput(out)
		log.ReplaceHooks(hooks)
	}
}

// mute discards the lines that are logged until its result is called.
func (l *listener) mute() (unmute func()) {
	before := len(l.lines)
	return func() { l.lines = l.lines[:before] }
}

// Levels implements [logrus.Hook].
func (l *listener) Levels() []logrus.Level { return []logrus.Level{logrus.WarnLevel} }

// Fire implements [logrus.Hook].
func (l *listener) Fire(e *logrus.Entry) error {
	names, _ := e.Data[inValuesField].([]string)
	l.lines, l.inValues = append(l.lines, e.Message), append(l.inValues, names...)
	return nil
}

// missing maps each unset variable to the places where it expands to nothing.
type missing map[string][]string

// unset is the prefix of the loader's warning about an unset variable. The variable's name follows.
var unset = regexp.MustCompile(`^The ("(?:[^"\\]|\\.)*") variable is not set`)

// look records the places in a compose file. Invalid YAML is left to the loader to reject.
func (m missing) look(l *listener, data []byte, values types.Mapping) {
	for d := yaml.NewDecoder(bytes.NewReader(data)); ; {
		var document yaml.Node
		if err := d.Decode(&document); err != nil {
			return
		}
		m.walk(l, "", &document, values)
	}
}

func (m missing) walk(l *listener, path string, n *yaml.Node, values types.Mapping) {
	switch n.Kind {
	case yaml.MappingNode:
		for i := 0; i+1 < len(n.Content); i += 2 {
			m.walk(l, strings.TrimPrefix(path+"."+n.Content[i].Value, "."), n.Content[i+1], values)
		}
	case yaml.ScalarNode:
		if !strings.Contains(n.Value, "$") {
			return
		}
		before := len(l.lines)
		_, _ = template.Substitute(n.Value, values.Resolve) // the loader reports errors
		for _, line := range l.lines[before:] {
			if name := unset.FindStringSubmatch(line); name != nil {
				m.add(name[1], path, n.Value)
			}
		}
	default:
		for i, below := range n.Content {
			at := path
			if n.Kind == yaml.SequenceNode {
				at += "[" + strconv.Itoa(i) + "]"
			}
			m.walk(l, at, below, values)
		}
	}
}

// add records a place. Text that looks like part of a password hash is never reported.
func (m missing) add(quoted, path, value string) {
	name, err := strconv.Unquote(quoted)
	if err != nil || name == consts.ComposeProjectName { // which the loader sets
		return
	}
	if regexp.MustCompile(hash).MatchString(value) {
		name = ""
	}
	if !slices.Contains(m[name], path) {
		m[name] = append(m[name], path)
	}
}

// notes returns one note per unset variable with its places, and the loader's other messages.
func (m missing) notes(l *listener, p *types.Project) []string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(m)) {
		places := slices.DeleteFunc(slices.Clone(m[name]), func(path string) bool { return !selected(path, p) })
		switch {
		case len(places) == 0:
		case name == "":
			out = append(out, phrase.First(maxListed, places)+
				": this looks like a password hash, part of which was interpolated as an unset variable: "+
				"write each $ as $$")
		default:
			out = append(out, fmt.Sprintf("%s: the variable %s is not set, so it is replaced with an empty string: set it, "+
				"or write $$%s if you mean a dollar sign", phrase.First(maxListed, places), name, name))
		}
	}
	for _, line := range l.lines {
		if strings.Contains(line, "the attribute `version` is obsolete") || strings.Contains(line, "for boolean is not supported by YAML 1.2") {
			continue // it changes nothing
		}
		if name := unset.FindStringSubmatch(line); name != nil {
			plain, err := strconv.Unquote(name[1])
			if err != nil || m[plain] != nil || m[""] != nil || plain == consts.ComposeProjectName || slices.Contains(l.inValues, plain) {
				continue
			}
			line = fmt.Sprintf("the variable %s, which an included file uses, is not set, so it is replaced with an empty string", plain)
		}
		if !slices.Contains(out, line) {
			out = append(out, line)
		}
	}
	return out
}
