package specdiff

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// Normal returns a normalized copy of a service spec. Two specs are equivalent if their normal forms are equal.
// Docker's client, Skep's and other tools encode the same request in different ways: with or without defaults, with
// empty or absent messages, and with lists in any order. A nil spec is treated as empty. The label that gives a
// service the defaults of a release is left out.
func Normal(spec *api.ServiceSpec) *api.ServiceSpec {
	if spec == nil {
		spec = new(api.ServiceSpec)
	}
	out := model.Clone(spec)
	delete(out.GetAnnotations().GetLabels(), workload.DefaultsLabel)
	task := out.GetTask()
	if task == nil {
		task = new(api.TaskSpec)
	}
	if legacy := out.GetNetworks(); len(task.GetNetworks()) == 0 { //nolint:staticcheck // written by old clients
		task.Networks = legacy
	}
	out.Networks = nil //nolint:staticcheck // the task has them
	out.Task, out.Endpoint = NormalTask(task), NormalEndpoint(out.GetEndpoint())
	out.Update, out.Rollback = normalUpdate(out.GetUpdate()), normalUpdate(out.GetRollback())
	prune(out.ProtoReflect())
	return out
}

// NormalTask returns a normalized copy of a task spec. See [Normal].
func NormalTask(spec *api.TaskSpec) *api.TaskSpec {
	if spec == nil {
		spec = new(api.TaskSpec)
	}
	out := model.Clone(spec)
	if c := out.GetContainer(); c != nil {
		normalContainer(c)
	}
	out.Restart = normalRestart(out.GetRestart())
	if p := out.GetPlacement(); p != nil {
		p.Constraints = normalConstraints(p.GetConstraints())
		for _, platform := range p.GetPlatforms() {
			platform.Architecture, platform.Os = model.Architecture(platform.GetArchitecture()), strings.ToLower(platform.GetOs())
		}
		p.Platforms = asSet(p.GetPlatforms(), func(a *api.Platform) string { return a.GetOs() + "/" + a.GetArchitecture() })
	}
	if s := out.GetResources().GetMemorySwappiness(); s != nil && s.GetValue() < 0 {
		out.Resources.MemorySwappiness = nil // inherit the host's setting
	}
	for _, n := range out.GetNetworks() {
		n.Aliases = asSet(n.GetAliases(), itself)
	}
	out.Networks = sorted(out.GetNetworks(), (*api.NetworkAttachmentConfig).GetTarget)
	prune(out.ProtoReflect())
	return out
}

// OtherImageOrSecrets reports whether two task specs differ in their image or the values of their secrets. Most revisions
// do, and this is much cheaper than comparing their normal forms.
func OtherImageOrSecrets(a, b *api.TaskSpec) bool {
	x, y := a.GetContainer(), b.GetContainer()
	return normalImage(x.GetImage()) != normalImage(y.GetImage()) ||
		slices.ContainsFunc(x.GetSecrets(), func(r *api.SecretReference) bool { return !model.UsesSecret(y, r.GetSecretId()) })
}

// NormalEndpoint returns a normalized copy of an endpoint spec. See [Normal].
func NormalEndpoint(spec *api.EndpointSpec) *api.EndpointSpec {
	if spec == nil {
		return new(api.EndpointSpec)
	}
	out := model.Clone(spec)
	slices.SortStableFunc(out.Ports, func(a, b *api.PortConfig) int {
		return cmp.Or(cmp.Compare(a.GetTargetPort(), b.GetTargetPort()), cmp.Compare(a.GetProtocol(), b.GetProtocol()),
			cmp.Compare(a.GetPublishMode(), b.GetPublishMode()), cmp.Compare(a.GetPublishedPort(), b.GetPublishedPort()),
			cmp.Compare(a.GetName(), b.GetName()))
	})
	return out
}

func normalContainer(c *api.ContainerSpec) {
	c.Image = normalImage(c.GetImage())
	c.Env = normalEnv(c.GetEnv())
	c.Groups = asSet(c.GetGroups(), itself)
	c.StopSignal = strings.TrimPrefix(strings.ToUpper(c.GetStopSignal()), "SIG")
	c.CapabilityAdd = containeropt.NormalCapabilities(c.GetCapabilityAdd())
	c.CapabilityDrop = containeropt.NormalCapabilities(c.GetCapabilityDrop())
	c.Hosts = normalHosts(c.GetHosts())
	c.Ulimits = sorted(c.GetUlimits(), (*api.ContainerSpec_Ulimit).GetName)
	if c.GetStopGracePeriod() == nil {
		c.StopGracePeriod = durationpb.New(model.DefaultStopGrace)
	}
	if h := c.GetHealthcheck(); h != nil {
		normalHealth(h)
	}
	for _, m := range c.GetMounts() {
		normalMount(m)
	}
	c.Mounts = sorted(c.GetMounts(), (*api.Mount).GetTarget)
	for _, r := range c.GetSecrets() {
		normalFile(r.GetFile(), "/run/secrets")
	}
	c.Secrets = sorted(c.GetSecrets(), func(r *api.SecretReference) string { return r.GetFile().GetName() + "\x00" + r.GetSecretName() })
	for _, r := range c.GetConfigs() {
		normalFile(r.GetFile(), "/")
	}
	c.Configs = sorted(c.GetConfigs(), func(r *api.ConfigReference) string { return r.GetFile().GetName() + "\x00" + r.GetConfigName() })
}

// normalImage normalizes an image reference the way Docker's client does.
func normalImage(name string) string {
	for _, prefix := range [...]string{"index.docker.io/", "docker.io/", "library/"} {
		name = strings.TrimPrefix(name, prefix)
	}
	if name == "" || strings.Contains(name, "@") || strings.Contains(name[strings.LastIndex(name, "/")+1:], ":") {
		return name
	}
	return name + ":latest"
}

// normalEnv sorts environment variables, unless a name is duplicated: then order matters, because the last one wins.
func normalEnv(env []string) []string {
	names := make(map[string]bool, len(env))
	for _, kv := range env {
		name, _, _ := strings.Cut(kv, "=")
		if names[name] {
			return env
		}
		names[name] = true
	}
	return asSet(env, itself)
}

// normalHosts sorts lines of /etc/hosts by names, and keeps the order of one name's addresses.
func normalHosts(lines []string) []string {
	for i, line := range lines {
		lines[i] = strings.Join(strings.Fields(line), " ")
	}
	return sorted(lines, func(line string) string {
		_, names, _ := strings.Cut(line, " ")
		return names
	})
}

// normalHealth clears unset durations, which are stored as 0.
func normalHealth(h *api.HealthConfig) {
	if slices.Equal(h.GetTest(), []string{"NONE"}) {
		proto.Reset(h)
		h.Test = []string{"NONE"}
		return
	}
	for _, d := range [...]**durationpb.Duration{&h.Interval, &h.Timeout, &h.StartPeriod, &h.StartInterval} {
		if (*d).AsDuration() == 0 {
			*d = nil
		}
	}
}

func normalMount(m *api.Mount) {
	m.Target = path.Clean(m.GetTarget())
	if m.GetType() == api.Mount_BIND {
		m.Source = path.Clean(m.GetSource())
	}
	m.Consistency = api.Mount_DEFAULT // has no effect on Linux
	if d := m.GetVolumeOptions().GetDriverConfig(); d.GetName() == "local" {
		d.Name = ""
	}
}

// normalFile makes the target path of a secret or config absolute and fills in the default owner.
func normalFile(f *api.FileTarget, dir string) {
	if f == nil {
		return
	}
	if !path.IsAbs(f.GetName()) {
		f.Name = dir + "/" + f.GetName()
	}
	f.Name = path.Clean(f.GetName())
	f.Uid, f.Gid, f.Mode = cmp.Or(f.GetUid(), "0"), cmp.Or(f.GetGid(), "0"), f.GetMode()&0o7777
}

func normalRestart(r *api.RestartPolicy) *api.RestartPolicy {
	if r == nil {
		r = &api.RestartPolicy{Condition: model.DefaultRestartCondition}
	}
	if r.GetDelay() == nil {
		r.Delay = durationpb.New(model.DefaultRestartDelay)
	}
	if r.GetWindow().AsDuration() == 0 {
		r.Window = nil
	}
	return r
}

func normalUpdate(u *api.UpdateConfig) *api.UpdateConfig {
	if u == nil {
		return model.DefaultUpdate()
	}
	if u.GetDelay() == nil {
		u.Delay = durationpb.New(0)
	}
	if u.GetMonitor() == nil {
		u.Monitor = durationpb.New(model.DefaultUpdateMonitor)
	}
	return u
}

func normalConstraints(list []string) []string {
	for i, text := range list {
		if c, err := constraint.ParseConstraint(text); err == nil { // invalid constraints are rejected elsewhere
			list[i] = c.String()
		}
	}
	return asSet(list, itself)
}

func itself(s string) string { return s }

// sorted stably sorts a list by key.
func sorted[T any](list []T, key func(T) string) []T {
	slices.SortStableFunc(list, func(a, b T) int { return strings.Compare(key(a), key(b)) })
	return list
}

// asSet sorts a list by key and removes duplicates.
func asSet[T any](list []T, key func(T) string) []T {
	return slices.CompactFunc(sorted(list, key), func(a, b T) bool { return key(a) == key(b) })
}

// prune removes empty messages, bottom up. It keeps those whose presence is significant: well-known types, whose
// value may be 0, and oneof members.
func prune(m protoreflect.Message) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.Message() == nil || f.IsMap() || wellKnown(f):
		case f.IsList():
			for i := range v.List().Len() {
				prune(v.List().Get(i).Message())
			}
		default:
			prune(v.Message())
			if f.ContainingOneof() == nil && proto.Size(v.Message().Interface()) == 0 {
				m.Clear(f)
			}
		}
		return true
	})
}

// wellKnown reports whether a field holds one of protobuf's own types, such as a duration.
func wellKnown(f protoreflect.FieldDescriptor) bool {
	return f.Message() != nil && f.Message().FullName().Parent() == "google.protobuf"
}
