package specdiff

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/docker/go-units"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/network/portrange"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// The actions that a deployment plan can take on an object of a stack.
const (
	PlanKeep   = "keep"
	PlanCreate = "create"
	PlanUpdate = "update"
	PlanRemove = "remove"
	// PlanLeave leaves an object in place that belongs to the stack but is not in the request.
	PlanLeave = "leave"
	// PlanRefuse marks an object that the swarm rejects.
	PlanRefuse = "refuse"
)

// SpecChange is one setting that differs between two specs of a service.
type SpecChange struct {
	// What names the setting, by its Compose name if it has one: "image", "environment TZ".
	What string
	// From and To summarize the old and new values; "" means unset. Environment variables and hooks can contain
	// passwords, so their values are redacted to "set".
	From, To string
}

// SpecChanges returns a human-readable diff between two specs of one type. It ignores registry credentials and
// differences in notation. The name function resolves a network ID to its name.
func SpecChanges(before, after proto.Message, name func(id string) string) []SpecChange {
	from, to := settings{name: name}, settings{name: name}
	from.add("", before.ProtoReflect())
	to.add("", after.ProtoReflect())
	var out []SpecChange
	for _, key := range mergedKeys(from.values, to.values) {
		was, is := from.values[key], to.values[key]
		if was == is {
			continue
		}
		d := SpecChange{What: key, From: was, To: is}
		if strings.HasPrefix(key, variables) || containeropt.HoldsHooks(strings.TrimPrefix(key, "label ")) {
			d.From, d.To = hidden(was), hidden(is)
		}
		out = append(out, d)
	}
	return out
}

// WithoutSecrets returns the old or the new value of a setting, redacted like a variable if it contains one of some
// values. Most settings can contain a word by coincidence.
func WithoutSecrets(what, value string, secrets []string) string {
	isFreeText := what == "command" || what == "entrypoint" || strings.HasPrefix(what, "healthcheck") || strings.Contains(what, "label")
	for _, secret := range secrets {
		if len(secret) >= secretspec.MinCompared && (isFreeText || !secretspec.IsWord(secret)) && strings.Contains(value, secret) {
			return hidden(value)
		}
	}
	return value
}

// variables is the prefix of the setting names of environment variables.
const variables = "environment "

func hidden(value string) string {
	if value == "" {
		return ""
	}
	return "set"
}

func mergedKeys(a, b map[string]string) []string {
	keys := make([]string, 0, len(a)+len(b))
	for key := range a {
		keys = append(keys, key)
	}
	for key := range b {
		if _, both := a[key]; !both {
			keys = append(keys, key)
		}
	}
	slices.SortFunc(keys, func(a, b string) int {
		return cmp.Or(cmp.Compare(strings.Count(a, "label"), strings.Count(b, "label")), cmp.Compare(a, b)) // labels matter least
	})
	return keys
}

// settings holds the values of a spec, keyed by their user-facing names.
type settings struct {
	values map[string]string
	name   func(id string) string
}

// knownSettings maps field paths to their Compose names, where these differ. An empty name hides the field.
func knownSettings() map[string]string {
	return map[string]string{
		"annotations.labels":       "label",
		"annotations.name":         "", // it never changes
		"task.container.labels":    "container label",
		"task.container.command":   "entrypoint",
		"task.container.args":      "command",
		"task.container.env":       strings.TrimSpace(variables),
		"task.container.dir":       "working_dir",
		"task.container.mounts":    "volumes",
		"task.container.pidsLimit": "pids limit",
		// A change of registry credentials does not change the container.
		"task.container.pull_options": "",
		"replicated.replicas":         "replicas",

		"task.resources.reservations.memory_bytes": "reserved memory",
		"task.resources.reservations.nano_cpus":    "reserved cpus",
		"task.resources.limits.memory_bytes":       "memory limit",
		"task.resources.limits.nano_cpus":          "cpus limit",
	}
}

func (s *settings) add(prefix string, m protoreflect.Message) {
	known := knownSettings()
	if _, replicated := m.Interface().(*api.ReplicatedService); replicated {
		s.set("replicas", "0") // Range skips a zero
	}
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		path := prefix + string(f.Name())
		name, renamed := known[path]
		if !renamed {
			name = path
			for _, layer := range []string{"task.", "container.", "endpoint."} {
				name = strings.TrimPrefix(name, layer)
			}
			name = strings.NewReplacer(".", " ", "_", " ").Replace(name)
		}
		switch {
		case name == "":
		case f.IsMap():
			v.Map().Range(func(key protoreflect.MapKey, value protoreflect.Value) bool {
				if !strings.HasPrefix(key.String(), "com.docker.stack.") {
					s.set(name+" "+key.String(), cmp.Or(value.String(), `""`))
				}
				return true
			})
		case path == "task.container.env":
			for i := range v.List().Len() {
				key, value, _ := strings.Cut(v.List().Get(i).String(), "=")
				s.set(name+" "+key, cmp.Or(value, `""`))
			}
		case path == "endpoint.ports":
			s.set(name, portList(m.Interface().(*api.EndpointSpec)))
		case f.IsList():
			s.set(name, s.list(f, v.List()))
		case f.Message() != nil && !single(f.Message()):
			s.add(path+".", v.Message())
		default:
			s.set(name, s.text(f, v))
		}
		return true
	})
}

func (s *settings) set(name, value string) {
	if s.values == nil {
		s.values = make(map[string]string)
	}
	s.values[name] = value
}

// single reports whether a message is a well-known type that is shown as a single value.
func single(m protoreflect.MessageDescriptor) bool {
	return m.ParentFile().Package() == "google.protobuf"
}

func (s *settings) list(f protoreflect.FieldDescriptor, l protoreflect.List) string {
	out := make([]string, l.Len())
	for i := range out {
		out[i] = s.text(f, l.Get(i))
	}
	if f.Kind() == protoreflect.StringKind {
		return strings.Join(out, " ")
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}

func portList(e *api.EndpointSpec) string {
	var out []string
	for _, r := range portrange.Of(e.GetPorts(), nil) {
		mode := strings.TrimSuffix(" "+strings.ToLower(r.First.GetPublishMode().String()), " ingress")
		out = append(out, r.Published()+":"+r.Targets()+mode)
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}

func (s *settings) text(f protoreflect.FieldDescriptor, v protoreflect.Value) string {
	if f.Enum() != nil {
		return strings.ToLower(string(f.Enum().Values().ByNumber(v.Enum()).Name()))
	}
	switch name := f.Name(); {
	case f.Message() != nil:
	case f.Kind() == protoreflect.BytesKind:
		return fmt.Sprintf("%q", v.Bytes())
	case strings.HasSuffix(string(name), "_bytes") && f.Kind() == protoreflect.Int64Kind:
		return units.BytesSize(float64(v.Int()))
	case name == "mode" && f.Kind() == protoreflect.Uint32Kind:
		return fmt.Sprintf("%#o", v.Uint())
	case name == "nano_cpus":
		return fmt.Sprint(float64(v.Int()) / 1e9)
	default:
		return v.String()
	}
	switch m := v.Message().Interface().(type) {
	case *durationpb.Duration:
		return m.AsDuration().String()
	case *api.SecretReference:
		return cmp.Or(m.GetSecretName(), m.GetSecretId()) + s.rest(m.ProtoReflect(), "secret_id", "secret_name")
	case *api.ConfigReference:
		return cmp.Or(m.GetConfigName(), m.GetConfigId()) + s.rest(m.ProtoReflect(), "config_id", "config_name")
	case *api.Mount:
		return strings.TrimPrefix(m.GetSource()+":"+m.GetTarget(), ":") + s.rest(m.ProtoReflect(), "source", "target")
	case *api.NetworkAttachmentConfig:
		return s.name(m.GetTarget()) + s.rest(m.ProtoReflect(), "target")
	}
	return strings.TrimSpace(s.rest(v.Message()))
}

// rest formats the fields of a message in parentheses, except for those named in but.
func (s *settings) rest(m protoreflect.Message, but ...protoreflect.Name) string {
	var below settings
	below.name = s.name
	below.add("", m)
	for _, name := range but {
		delete(below.values, strings.ReplaceAll(string(name), "_", " "))
	}
	for key, usual := range map[string]string{"file uid": "0", "file gid": "0", "file mode": "0444"} {
		if below.values[key] == usual {
			delete(below.values, key)
		}
	}
	if len(below.values) == 0 {
		return ""
	}
	var out []string
	for _, key := range mergedKeys(below.values, nil) {
		out = append(out, key+" "+below.values[key])
	}
	return " (" + strings.Join(out, ", ") + ")"
}
