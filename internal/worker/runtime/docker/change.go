package docker

import (
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/core/model"
)

// Change applies Dockerfile instructions to cfg, as `docker commit --change` and `docker import --change`
// do. It does not modify the values that cfg's fields point to.
func Change(cfg *container.Config, instructions []string) error {
	c := change{Config: cfg}
	for _, line := range instructions {
		name, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		if err := c.apply(strings.ToUpper(name), strings.TrimSpace(rest)); err != nil {
			return model.Errorf(model.Invalid, "change %q: %w", line, err)
		}
	}
	return nil
}

// change is a configuration that instructions change, one after the other.
type change struct {
	*container.Config
	hasCmd bool // one of the instructions was CMD
}

func (c *change) apply(name, rest string) error {
	if name == "ONBUILD" {
		c.OnBuild = append(slices.Clip(c.OnBuild), rest)
		return nil
	}
	if rest == "" {
		return model.Errorf(model.Invalid, "%s requires at least one argument", name)
	}
	switch name {
	case "CMD":
		c.Cmd, c.hasCmd = c.command(rest), true
	case "ENTRYPOINT":
		c.Entrypoint = c.command(rest)
		if !c.hasCmd { // it was meant for the previous entrypoint
			c.Cmd = nil
		}
	case "HEALTHCHECK":
		return c.healthcheck(rest)
	case "ENV":
		pairs, err := c.pairs(rest)
		for _, p := range pairs {
			c.Env = MergeEnv(c.Env, []string{p[0] + "=" + p[1]})
		}
		return err
	case "LABEL":
		pairs, err := c.pairs(rest)
		c.Labels = maps.Clone(c.Labels)
		for _, p := range pairs {
			if c.Labels == nil {
				c.Labels = map[string]string{}
			}
			c.Labels[p[0]] = p[1]
		}
		return err
	case "EXPOSE", "VOLUME":
		return c.add(name, rest)
	case "STOPSIGNAL", "USER", "WORKDIR":
		return c.set(name, rest)
	default:
		return model.Errorf(model.Invalid, "%s is not a valid change command", name)
	}
	return nil
}

// set changes a string field.
func (c *change) set(name, rest string) error {
	words, err := c.words(rest)
	if err != nil {
		return err
	}
	value := strings.Join(words, " ")
	switch name {
	case "STOPSIGNAL":
		if _, err := ParseSignal(value); err != nil {
			return err
		}
		c.StopSignal = value
	case "USER":
		c.User = value
	case "WORKDIR":
		if !path.IsAbs(value) {
			value = path.Join("/", c.WorkingDir, value)
		}
		c.WorkingDir = path.Clean(value)
	}
	return nil
}

// add adds ports or volumes.
func (c *change) add(name, rest string) error {
	words := list(rest)
	if words == nil {
		var err error
		words, err = c.words(rest)
		if err != nil {
			return err
		}
	}
	if name == "VOLUME" {
		c.Volumes = maps.Clone(c.Volumes)
		for _, w := range words {
			if c.Volumes == nil {
				c.Volumes = map[string]struct{}{}
			}
			c.Volumes[w] = struct{}{}
		}
		return nil
	}
	c.ExposedPorts = maps.Clone(c.ExposedPorts)
	for _, w := range words {
		ports, err := network.ParsePortRange(w)
		if err != nil {
			return err
		}
		for p := range ports.All() {
			if c.ExposedPorts == nil {
				c.ExposedPorts = network.PortSet{}
			}
			c.ExposedPorts[p] = struct{}{}
		}
	}
	return nil
}

// command reads a list in JSON, or a line for the shell.
func (c *change) command(rest string) []string {
	if words := list(rest); words != nil {
		return words
	}
	shell := c.Shell
	if len(shell) == 0 {
		shell = []string{"/bin/sh", "-c"}
	}
	return append(slices.Clone(shell), rest)
}

func (c *change) healthcheck(rest string) error {
	h := &container.HealthConfig{}
	for strings.HasPrefix(rest, "--") {
		var option string
		option, rest, _ = strings.Cut(rest, " ")
		rest = strings.TrimSpace(rest)
		key, value, _ := strings.Cut(strings.TrimPrefix(option, "--"), "=")
		into := map[string]*time.Duration{
			"interval": &h.Interval, "timeout": &h.Timeout, "start-period": &h.StartPeriod, "start-interval": &h.StartInterval,
		}[key]
		var err error
		switch {
		case key == "retries":
			h.Retries, err = strconv.Atoi(value)
		case into != nil:
			*into, err = time.ParseDuration(value)
		default:
			return model.Errorf(model.Invalid, "unknown flag: %s", key)
		}
		if err != nil {
			return err
		}
	}
	kind, command, _ := strings.Cut(rest, " ")
	command = strings.TrimSpace(command)
	switch kind = strings.ToUpper(kind); {
	case kind == "NONE" && command == "":
		h.Test = []string{"NONE"}
	case kind != "CMD":
		return model.Errorf(model.Invalid, "Unknown type %q in HEALTHCHECK (try CMD)", kind)
	case command == "":
		return model.Errorf(model.Invalid, "Missing command after HEALTHCHECK CMD")
	default:
		h.Test = list(command)
		if h.Test == nil {
			h.Test = []string{"CMD-SHELL", command}
		} else {
			h.Test = append([]string{"CMD"}, h.Test...)
		}
	}
	c.Healthcheck = h
	return nil
}

// pairs reads "KEY=VALUE …", or the old form "KEY VALUE" with one value.
func (c *change) pairs(rest string) ([][2]string, error) {
	if first, value, ok := strings.Cut(rest, " "); !strings.Contains(first, "=") {
		if !ok {
			return nil, model.Errorf(model.Invalid, "%s must have a value, as in KEY=VALUE", first)
		}
		words, err := c.words(strings.TrimSpace(value))
		return [][2]string{{first, strings.Join(words, " ")}}, err
	}
	words, err := c.words(rest)
	if err != nil {
		return nil, err
	}
	var out [][2]string
	for _, w := range words {
		key, value, ok := strings.Cut(w, "=")
		if !ok || key == "" {
			return nil, model.Errorf(model.Invalid, "%q must be KEY=VALUE", w)
		}
		out = append(out, [2]string{key, value})
	}
	return out, nil
}

// words splits a text at unquoted whitespace and expands environment variables.
func (c *change) words(text string) ([]string, error) {
	var out []string
	var word strings.Builder
	var quote rune
	started, literal := false, false // a word has begun; a backslash came before
	end := func() {
		if started {
			out = append(out, word.String())
			word.Reset()
		}
		started = false
	}
	runes := []rune(text)
	for i := 0; i < len(runes); i++ {
		r := runes[i]
		switch {
		case literal:
			if quote == '"' && !strings.ContainsRune(`"$\`, r) {
				word.WriteRune('\\')
			}
			word.WriteRune(r)
			literal = false
		case r == '\\' && quote != '\'':
			started, literal = true, true
		case quote == 0 && (r == '"' || r == '\''):
			started, quote = true, r
		case r == quote && quote != 0:
			quote = 0
		case quote == 0 && (r == ' ' || r == '\t'):
			end()
		case r == '$' && quote != '\'':
			started = true
			name, length, err := variable(runes[i+1:])
			if err != nil {
				return nil, err
			}
			i += length
			if length == 0 {
				word.WriteRune('$')
			}
			word.WriteString(c.env(name))
		default:
			started = true
			word.WriteRune(r)
		}
	}
	if quote != 0 {
		return nil, model.Errorf(model.Invalid, "unexpected end of statement while looking for matching %c", quote)
	}
	if literal {
		word.WriteRune('\\')
	}
	end()
	return out, nil
}

// variable reads the name of a variable after its dollar sign, and returns how long it is with its braces.
func variable(text []rune) (name string, length int, err error) {
	braces := len(text) > 0 && text[0] == '{'
	if braces {
		text = text[1:]
	}
	n := 0
	for n < len(text) && (text[n] == '_' || text[n] >= 'a' && text[n] <= 'z' || text[n] >= 'A' && text[n] <= 'Z' ||
		n > 0 && text[n] >= '0' && text[n] <= '9') {
		n++
	}
	if !braces {
		return string(text[:n]), n, nil
	}
	if n == 0 || n == len(text) || text[n] != '}' {
		return "", 0, model.Errorf(model.Invalid, "write variables as $NAME or ${NAME}, without modifiers")
	}
	return string(text[:n]), n + 2, nil
}

func (c *change) env(name string) string {
	for _, kv := range c.Env {
		if key, value, _ := strings.Cut(kv, "="); key == name && name != "" {
			return value
		}
	}
	return ""
}

// list parses a JSON array of strings; nil if text is not one.
func list(text string) []string {
	var out []string
	if !strings.HasPrefix(text, "[") || json.Unmarshal([]byte(text), &out) != nil {
		return nil
	}
	return out
}
