package lifecycle

import (
	"errors"
	"path"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// TemplateDriver is the only supported template driver for secrets and configs.
const TemplateDriver = "golang"

// Payloads is what the templates in one task's secrets and configs may refer to.
type Payloads struct {
	task *api.Task
	// container is the task's container spec, expanded.
	container        *api.ContainerSpec
	node             TemplateNode
	secrets, configs map[string][]byte // by id
}

// NewPayloads returns the payloads of a task. container is its spec as returned by Expand; secrets and configs hold
// the data by ID. The arguments are not modified.
func NewPayloads(task *api.Task, container *api.ContainerSpec, node TemplateNode, secrets, configs map[string][]byte) *Payloads {
	return &Payloads{task: task, container: container, node: node, secrets: secrets, configs: configs}
}

// Expand returns the data of a secret or config with its template expanded, or unchanged if templating is nil. Data
// that a template includes from another secret or config is not expanded.
func (p *Payloads) Expand(templating *api.Driver, data []byte) ([]byte, error) {
	if templating == nil {
		return data, nil
	}
	if err := checkDriver(templating); err != nil {
		return nil, err
	}
	out, err := expandWith(string(data), dataOf(p.task, p.node), map[string]texter{"secret": p.secret, "config": p.config, "env": p.env})
	if err != nil {
		return nil, quiet(err)
	}
	return []byte(out), nil
}

func (p *Payloads) secret(target string) (string, error) {
	for _, ref := range p.container.GetSecrets() {
		if isFile(ref.GetFile(), "/run/secrets", target) {
			if data, ok := p.secrets[ref.GetSecretId()]; ok {
				return string(data), nil
			}
		}
	}
	return "", missing("secret target " + target)
}

func (p *Payloads) config(target string) (string, error) {
	for _, ref := range p.container.GetConfigs() {
		if isFile(ref.GetFile(), "/", target) {
			if data, ok := p.configs[ref.GetConfigId()]; ok {
				return string(data), nil
			}
		}
	}
	return "", missing("config target " + target)
}

// isFile reports whether a name leads to the file of a secret or config, which may be nil. Relative paths begin at dir.
func isFile(file *api.FileTarget, dir, name string) bool {
	absolute := func(name string) string {
		if path.IsAbs(name) {
			return path.Clean(name)
		}
		return path.Join(dir, name)
	}
	return file != nil && absolute(file.GetName()) == absolute(name)
}

func (p *Payloads) env(name string) (string, error) {
	for _, env := range p.container.GetEnv() {
		if key, value, ok := strings.Cut(env, "="); ok && key == name {
			return value, nil
		}
	}
	return "", missing("environment variable " + name)
}

// missing is the error for a secret, config or variable that a template refers to and that does not exist.
type missing string

// Error names the missing object.
func (m missing) Error() string { return string(m) + " not found" }

// CheckPayload returns the errors that Expand would return for every task: an unknown driver, or data that is not a
// valid template.
func CheckPayload(templating *api.Driver, data []byte) error {
	if templating == nil {
		return nil
	}
	if err := checkDriver(templating); err != nil {
		return err
	}
	one := func(string) (string, error) { return "", nil }
	_, err := parseTemplate(string(data), map[string]texter{"secret": one, "config": one, "env": one})
	return quiet(err)
}

func checkDriver(templating *api.Driver) error {
	if templating.GetName() != TemplateDriver {
		return model.Errorf(model.Invalid, "template driver %q is not known: use %s", templating.GetName(), TemplateDriver)
	}
	return nil
}

// quiet removes template content from an error, because a secret can be a template and errors are displayed and
// logged. Only the line number and the kind of error remain.
func quiet(err error) error {
	if err == nil {
		return nil
	}
	text := err.Error()
	if m, ok := errors.AsType[missing](err); ok {
		return model.Errorf(model.Invalid, "template%s: %s", line(text), m.Error())
	}
	for _, reason := range []string{
		"range is for fields only", "expands to more than", "map has no entry", "can't evaluate field", "not defined",
		"unclosed action", "unexpected",
	} {
		if strings.Contains(text, reason) {
			return model.Errorf(model.Invalid, "template%s: %s", line(text), reason)
		}
	}
	return model.Errorf(model.Invalid, "template%s: it cannot be expanded", line(text))
}

// line returns the line number that text/template's errors carry, as ", line N".
func line(text string) string {
	rest, ok := strings.CutPrefix(text, "template: expansion:")
	if !ok {
		return ""
	}
	digits := rest
	if i := strings.IndexFunc(rest, func(r rune) bool { return r < '0' || r > '9' }); i >= 0 {
		digits = rest[:i]
	}
	if digits == "" {
		return ""
	}
	return ", line " + digits
}
