package admission

import (
	"strings"
	"time"

	"github.com/distribution/reference"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/core/task/secretenv"
)

const (
	minNanoCPUs = 1_000_000
	minMemory   = 4 << 20
	minHealth   = time.Millisecond
)

// ValidateService checks a spec in isolation. checkService checks it against the state, and checkLabels checks labels.
func ValidateService(spec *api.ServiceSpec) error {
	if spec == nil {
		return model.Invalidf("no service spec given")
	}
	for _, check := range []func(*api.ServiceSpec) error{
		func(s *api.ServiceSpec) error { return ValidateName(s.GetAnnotations()) },
		func(s *api.ServiceSpec) error { return validateTask(s.GetTask()) },
		validateOptions,
		func(s *api.ServiceSpec) error { return containeropt.CSIServiceOf(s.GetAnnotations()).Check() },
		validateMode,
		validatePlugin,
		func(s *api.ServiceSpec) error { return validateUpdate(s.GetUpdate()) },
		func(s *api.ServiceSpec) error { return validateUpdate(s.GetRollback()) },
		func(s *api.ServiceSpec) error { return validateEndpoint(s.GetEndpoint()) },
	} {
		if err := check(spec); err != nil {
			return err
		}
	}
	return nil
}

func validateTask(t *api.TaskSpec) error {
	if err := validateResources(t.GetResources()); err != nil {
		return err
	}
	if negative(t.GetRestart().GetDelay()) {
		return model.Invalidf("TaskSpec: restart-delay cannot be negative")
	}
	if negative(t.GetRestart().GetWindow()) {
		return model.Invalidf("TaskSpec: restart-window cannot be negative")
	}
	if _, err := constraint.ParseConstraints(t.GetPlacement().GetConstraints()); err != nil {
		// Docker returns these errors without a status code.
		return model.Errorf(model.Internal, "%v", err)
	}
	switch r := t.GetRuntime().(type) {
	case *api.TaskSpec_Container:
		return validateContainer(r.Container)
	case *api.TaskSpec_Generic:
		return model.Errorf(model.Unimplemented, "runtime %q is not implemented by skep: services run containers", r.Generic.GetKind())
	case *api.TaskSpec_Attachment:
		return model.Invalidf("TaskSpec: a service cannot be a network attachment")
	default:
		return model.Invalidf("TaskSpec: missing runtime")
	}
}

func negative(d *durationpb.Duration) bool { return d.AsDuration() < 0 }

func validateResources(r *api.ResourceRequirements) error {
	for _, part := range []*api.Resources{r.GetLimits(), r.GetReservations()} {
		if cpu := part.GetNanoCpus(); cpu != 0 && cpu < minNanoCPUs {
			return model.Invalidf("invalid cpu value %g: Must be at least %g", float64(cpu)/1e9, float64(minNanoCPUs)/1e9)
		}
		if memory := part.GetMemoryBytes(); memory != 0 && memory < minMemory {
			return model.Invalidf("invalid memory value %d: Must be at least 4MiB", memory)
		}
	}
	for _, g := range r.GetReservations().GetGeneric() {
		if g.GetDiscreteResourceSpec() == nil {
			return model.Invalidf("generic resource %q: only amounts can be reserved, not names", g.GetNamedResourceSpec().GetKind())
		}
	}
	return nil
}

func validateContainer(c *api.ContainerSpec) error {
	if c.GetImage() == "" {
		return model.Invalidf("ContainerSpec: image reference must be provided")
	}
	if _, err := reference.ParseNormalizedNamed(c.GetImage()); err != nil {
		return model.Invalidf("ContainerSpec: %q is not a valid repository/tag", c.GetImage())
	}
	targets := make(map[string]bool)
	for _, m := range c.GetMounts() {
		if targets[m.GetTarget()] {
			return model.Invalidf("ContainerSpec: duplicate mount point: %s", m.GetTarget())
		}
		targets[m.GetTarget()] = true
		if image := imagespec.MountedImage(m); image != "" {
			if _, err := reference.ParseNormalizedNamed(image); err != nil {
				return model.Invalidf("ContainerSpec: mount %s: %q is not a valid repository/tag", m.GetTarget(), image)
			}
		}
		if m.GetType() == api.Mount_CLUSTER {
			if err := validateClusterMount(m); err != nil {
				return err
			}
		}
	}
	if err := validateHealth(c.GetHealthcheck()); err != nil {
		return err
	}
	if err := lifecycle.CheckTemplates(c); err != nil {
		return model.Invalidf("%v", err)
	}
	return validateEnv(c.GetEnv())
}

func validateEnv(env []string) error {
	for _, variable := range env {
		if len(variable) > secretenv.MaxVariable {
			name, _, _ := strings.Cut(variable, "=")
			return model.Invalidf("ContainerSpec: environment variable %.100s has %d bytes, but a process accepts at most %d: "+
				"pass the value in a config or a secret", name, len(variable), secretenv.MaxVariable)
		}
	}
	return nil
}

func validateHealth(h *api.HealthConfig) error {
	for _, d := range []struct {
		name  string
		value *durationpb.Duration
	}{
		{"Interval", h.GetInterval()},
		{"Timeout", h.GetTimeout()},
		{"StartPeriod", h.GetStartPeriod()},
		{"StartInterval", h.GetStartInterval()},
	} {
		if v := d.value.AsDuration(); v != 0 && v < minHealth {
			return model.Invalidf("ContainerSpec: %s in HealthConfig cannot be less than %s", d.name, minHealth)
		}
	}
	if h.GetRetries() < 0 {
		return model.Invalidf("ContainerSpec: Retries in HealthConfig cannot be negative")
	}
	return nil
}

func validateMode(spec *api.ServiceSpec) error {
	if model.IsJob(spec) && spec.GetUpdate() != nil {
		return model.Invalidf("Jobs may not have an update config")
	}
	if spec.GetMode() == nil {
		return model.Invalidf("no service mode given")
	}
	return nil
}

func validateUpdate(u *api.UpdateConfig) error {
	switch {
	case negative(u.GetDelay()):
		return model.Invalidf("TaskSpec: update-delay cannot be negative")
	case negative(u.GetMonitor()):
		return model.Invalidf("TaskSpec: update-monitor cannot be negative")
	case u.GetMaxFailureRatio() < 0 || u.GetMaxFailureRatio() > 1:
		return model.Invalidf("TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1")
	default:
		return nil
	}
}

// validateOptions refuses options that contradict fields of Docker's.
func validateOptions(spec *api.ServiceSpec) error {
	o, err := containeropt.ReadOptions(spec.GetAnnotations().GetLabels())
	if err != nil {
		return nil //nolint:nilerr // checkLabels refuses the value, unless it is stored already
	}
	if o.CPUPeriod+o.CPUQuota > 0 && spec.GetTask().GetResources().GetLimits().GetNanoCpus() > 0 {
		return model.Invalidf("label %s and the CPU limit of the service exclude each other: keep one of them",
			containeropt.OptionLabel("cpu-quota"))
	}
	if o.ReadyHost != "" && (o.Ready == nil || o.Ready.Path == "") {
		return model.Invalidf("label %s has no effect without an HTTP probe: set %s=http://:PORT/PATH, or remove it",
			containeropt.OptionLabel("ready.host"), workload.ReadyLabel)
	}
	if o.MAC != "" {
		return validateMAC(spec)
	}
	return nil
}

// validateMAC refuses a chosen MAC address where two tasks on one node could have it: packets would reach one
// of them only.
func validateMAC(spec *api.ServiceSpec) error {
	label, once := containeropt.OptionLabel("mac-address"), spec.GetTask().GetPlacement().GetMaxReplicas() == 1
	switch {
	case spec.GetReplicated().GetReplicas() > 1 && !once:
		return model.Invalidf("label %s: several tasks on one node cannot have the same MAC address: set --replicas-max-per-node 1, "+
			"or --replicas 1", label)
	case spec.GetReplicatedJob() != nil && spec.GetReplicatedJob().GetMaxConcurrent() != 1 && !once:
		return model.Invalidf("label %s: several tasks on one node cannot have the same MAC address: set --max-concurrent 1", label)
	case spec.GetUpdate().GetOrder() == api.UpdateConfig_START_FIRST || spec.GetRollback().GetOrder() == api.UpdateConfig_START_FIRST:
		return model.Invalidf("label %s: a task and its successor cannot have the same MAC address at once: do not use order start-first", label)
	}
	return nil
}
