package compose

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// service converts one service.
func (s *Stack) service(p *types.Project, c types.ServiceConfig) (Service, error) {
	at := "services." + c.Name
	build := buildOf(p, c)
	switch {
	case c.Image == "" && build != nil:
		c.Image = builtImage(s.Name, c.Name)
	case c.Image == "":
		return Service{}, fmt.Errorf("%s.image: the service needs an image", at)
	}
	moved, err := s.moveSecretVariables(&c)
	if err != nil {
		return Service{}, err
	}
	d := c.Deploy
	if d == nil {
		d = &types.DeployConfig{}
	}
	var errs []error
	note := func(err error) { errs = append(errs, err) }

	spec, security, err := s.container(p, at, c)
	note(err)
	resources, err := resourcesOf(at, c, d)
	note(err)
	restart, err := restartOf(at, c, d)
	note(err)
	mode, err := modeOf(at, c, d)
	note(err)
	placement, err := placementOf(at, c, d)
	note(err)
	ports, addresses, err := s.ports(at, c)
	note(err)
	note(checkModes(at, c))
	own, err := options(at, c, d)
	note(err)
	endpoint, err := endpointOf(at, d, ports)
	note(err)
	update, err := updateOf(at+".deploy.update_config", d.UpdateConfig)
	note(err)
	rollback, err := updateOf(at+".deploy.rollback_config", d.RollbackConfig)
	note(err)
	out := Service{Key: c.Name, Build: build, ContainerName: c.ContainerName, Restart: composeRestart(c, d)}
	out.HasProfiles = needsProfile(c.Profiles)
	note(out.dependOn(at, c))
	out.IsSetup = isSetup(p, c)
	if restart == nil && awaited(p, c.Name) && !strings.HasSuffix(d.Mode, "-job") {
		restart = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
	}
	if err := errors.Join(errs...); err != nil {
		return Service{}, err
	}
	spec.Secrets = append(spec.Secrets, moved...)
	slices.SortFunc(spec.Secrets, compareSecrets)
	if len(security) > 0 {
		own[containeropt.OptionLabel("security-opt")] = containeropt.OptionList(security)
	}
	if list := relabelled(c); len(list) > 0 {
		own[containeropt.RelabelLabel] = containeropt.OptionList(list)
	}
	maps.Copy(own, d.Labels)
	bindPorts(own, addresses)
	if own[containeropt.OptionLabel("oom-score-adj")] != "" {
		spec.OomScoreAdj = 0 // like `docker stack deploy`, which drops the key
	}
	labels := s.labels(own)
	labels[LabelImage] = c.Image
	out.Spec = swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: s.scoped(c.Name), Labels: labels},
		TaskTemplate: swarm.TaskSpec{
			ContainerSpec: spec, Resources: resources, RestartPolicy: restart, Placement: placement, LogDriver: logDriver(c.Logging),
			Networks: s.attachments(p, c),
		},
		Mode: mode, UpdateConfig: update, RollbackConfig: rollback, EndpointSpec: endpoint,
	}
	return out, nil
}

// container returns the service's container spec, and the security options that must go into a label.
func (s *Stack) container(p *types.Project, at string, c types.ServiceConfig) (*swarm.ContainerSpec, []string, error) {
	var errs []error
	note := func(err error) { errs = append(errs, err) }
	mounts, err := s.mounts(p, at, c)
	note(err)
	health, err := healthOf(at, c.HealthCheck)
	note(err)
	dns, err := dnsOf(at, c)
	note(err)
	privileges, others, err := security(at, p.WorkingDir, c.SecurityOpt)
	note(err)
	secrets, err := s.secretRefs(p, at, c)
	note(err)
	configs, err := s.configRefs(p, at, c)
	note(err)
	add := capabilities(c.CapAdd)
	drop := slices.DeleteFunc(capabilities(c.CapDrop), func(n string) bool { return slices.Contains(add, n) }) // adding wins
	return &swarm.ContainerSpec{
		Image: c.Image, Labels: s.labels(c.Labels), Command: entrypoint(c.Entrypoint), Args: orNil([]string(c.Command)),
		Hostname: c.Hostname, Env: s.literal(at, environment(c.Environment)), Dir: c.WorkingDir, User: c.User, Groups: orNil(c.GroupAdd),
		Privileges: privileges, Init: c.Init, StopSignal: c.StopSignal, TTY: c.Tty, OpenStdin: c.StdinOpen, ReadOnly: c.ReadOnly,
		Mounts: mounts, StopGracePeriod: duration(c.StopGracePeriod), Healthcheck: health, Hosts: hosts(c.ExtraHosts), DNSConfig: dns,
		Secrets: secrets, Configs: configs, Sysctls: mapping(c.Sysctls), CapabilityAdd: add, CapabilityDrop: drop,
		Ulimits: ulimits(c.Ulimits), OomScoreAdj: c.OomScoreAdj,
	}, others, errors.Join(errs...)
}

// entrypoint converts an entrypoint. The API cannot distinguish an empty list from an unset one, so a single empty
// string replaces it, as with `docker run --entrypoint ""`.
func entrypoint(words types.ShellCommand) []string {
	if words != nil && len(words) == 0 {
		return []string{""}
	}
	return words
}

// literal protects values with the templates of other programs, such as {{.GatewayID}}, from being expanded by the swarm.
// A value that names one of the swarm's placeholders stays a template.
func (s *Stack) literal(at string, env []string) []string {
	placeholder := regexp.MustCompile(`\{\{[^}]*\.(Service|Node|Task)\.`)
	for i, variable := range env {
		if !strings.Contains(variable, "{{") || placeholder.MatchString(variable) ||
			lifecycle.CheckTemplates(&api.ContainerSpec{Env: []string{variable}}) == nil {
			continue
		}
		name, value, _ := strings.Cut(variable, "=")
		env[i] = name + "=" + strings.ReplaceAll(value, "{{", `{{"{{"}}`)
		s.Notes = append(s.Notes, fmt.Sprintf("%s.environment.%s: the container gets it unchanged; docker service inspect shows its {{ escaped",
			at, name))
	}
	return env
}

// environment converts the variables. One that has no value and is not set in this process is kept as a bare name,
// so that the container does not inherit it from the image either.
func environment(m types.MappingWithEquals) []string {
	var out []string
	for name, value := range m {
		if value != nil {
			name += "=" + *value
		}
		out = append(out, name)
	}
	slices.Sort(out)
	return out
}

func duration(d *types.Duration) *time.Duration {
	if d == nil {
		return nil
	}
	out := time.Duration(*d)
	return &out
}

func mapping(m types.Mapping) map[string]string {
	if len(m) == 0 {
		return nil
	}
	return m
}

// hosts converts name → addresses into lines of /etc/hosts.
func hosts(h types.HostsList) []string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(h)) {
		for _, addr := range h[name] {
			out = append(out, addr+" "+name)
		}
	}
	return out
}

// capabilities normalizes capabilities for the API: CAP_X without duplicates, or ALL alone.
func capabilities(names []string) []string {
	var out []string
	for _, n := range names {
		n = strings.ToUpper(n)
		if n == "ALL" {
			return []string{n}
		}
		if !strings.HasPrefix(n, "CAP_") {
			n = "CAP_" + n
		}
		out = append(out, n)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

func ulimits(m map[string]*types.UlimitsConfig) []*container.Ulimit {
	var out []*container.Ulimit
	for _, name := range slices.Sorted(maps.Keys(m)) {
		u := m[name]
		soft, hard := int64(u.Soft), int64(u.Hard)
		if u.Single != 0 {
			soft, hard = int64(u.Single), int64(u.Single)
		}
		out = append(out, &units.Ulimit{Name: name, Soft: soft, Hard: hard})
	}
	return out
}

func logDriver(l *types.LoggingConfig) *swarm.Driver {
	if l == nil || l.Driver == "" && len(l.Options) == 0 {
		return nil
	}
	return &swarm.Driver{Name: l.Driver, Options: l.Options}
}

func dnsOf(at string, c types.ServiceConfig) (*swarm.DNSConfig, error) {
	if len(c.DNS) == 0 && len(c.DNSSearch) == 0 && len(c.DNSOpts) == 0 {
		return nil, nil //nolint:nilnil // nothing was asked for
	}
	out := &swarm.DNSConfig{Search: c.DNSSearch, Options: c.DNSOpts}
	for _, text := range c.DNS {
		addr, err := netip.ParseAddr(text)
		if err != nil {
			return nil, fmt.Errorf("%s.dns: %q is not an IP address", at, text)
		}
		out.Nameservers = append(out.Nameservers, addr)
	}
	return out, nil
}

func healthOf(at string, h *types.HealthCheckConfig) (*container.HealthConfig, error) {
	if h == nil {
		return nil, nil //nolint:nilnil // nothing was asked for
	}
	if h.Disable {
		if len(h.Test) > 0 {
			return nil, fmt.Errorf("%s.healthcheck: use either test or disable, not both", at)
		}
		return &container.HealthConfig{Test: []string{"NONE"}}, nil
	}
	out := &container.HealthConfig{Test: h.Test}
	for field, value := range map[*time.Duration]*types.Duration{
		&out.Interval: h.Interval, &out.Timeout: h.Timeout, &out.StartPeriod: h.StartPeriod, &out.StartInterval: h.StartInterval,
	} {
		if value != nil {
			*field = time.Duration(*value)
		}
	}
	if h.Retries != nil {
		out.Retries = int(*h.Retries)
	}
	return out, nil
}

func resourcesOf(at string, c types.ServiceConfig, d *types.DeployConfig) (*swarm.ResourceRequirements, error) {
	limits := swarm.Limit{NanoCPUs: nano(c.CPUS), MemoryBytes: int64(c.MemLimit), Pids: c.PidsLimit}
	reservations := swarm.Resources{MemoryBytes: int64(c.MemReservation)}
	if l := d.Resources.Limits; l != nil {
		limits = swarm.Limit{NanoCPUs: nano(l.NanoCPUs.Value()), MemoryBytes: int64(l.MemoryBytes), Pids: l.Pids}
	}
	if r := d.Resources.Reservations; r != nil {
		reservations.NanoCPUs, reservations.MemoryBytes = nano(r.NanoCPUs.Value()), int64(r.MemoryBytes)
		for _, g := range r.GenericResources {
			if g.DiscreteResourceSpec == nil {
				return nil, fmt.Errorf("%s.deploy.resources.reservations.generic_resources: only discrete_resource_spec is supported", at)
			}
			reservations.GenericResources = append(reservations.GenericResources, swarm.GenericResource{
				DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: g.DiscreteResourceSpec.Kind, Value: g.DiscreteResourceSpec.Value},
			})
		}
	}
	out := &swarm.ResourceRequirements{}
	if limits != (swarm.Limit{}) {
		out.Limits = &limits
	}
	if reservations.NanoCPUs != 0 || reservations.MemoryBytes != 0 || len(reservations.GenericResources) > 0 {
		out.Reservations = &reservations
	}
	if c.MemSwapLimit != 0 {
		swap := int64(c.MemSwapLimit)
		if swap > 0 {
			swap -= limits.MemoryBytes
			if limits.MemoryBytes == 0 || swap < 0 {
				return nil, fmt.Errorf("%s.memswap_limit: it limits memory and swap together, so it also needs a smaller memory limit", at)
			}
		}
		out.SwapBytes = &swap
	}
	if c.MemSwappiness != 0 {
		swappiness := int64(c.MemSwappiness)
		out.MemorySwappiness = &swappiness
	}
	if out.Limits == nil && out.Reservations == nil && out.SwapBytes == nil && out.MemorySwappiness == nil {
		return nil, nil //nolint:nilnil // nothing was asked for
	}
	return out, nil
}

// nano converts a CPU count. The specification uses 32-bit floats, so it rounds to thousandths, the precision that
// users write.
func nano(cpus float32) int64 { return int64(float64(cpus)*1000+0.5) * 1_000_000 }

func restartOf(at string, c types.ServiceConfig, d *types.DeployConfig) (*swarm.RestartPolicy, error) {
	if r := d.RestartPolicy; r != nil {
		out := &swarm.RestartPolicy{Delay: duration(r.Delay), MaxAttempts: r.MaxAttempts, Window: duration(r.Window)}
		switch r.Condition {
		case "", "any", "always", "unless-stopped":
			out.Condition = swarm.RestartPolicyConditionAny
		case "on-failure":
			out.Condition = swarm.RestartPolicyConditionOnFailure
		case "none", "no":
			out.Condition = swarm.RestartPolicyConditionNone
		default:
			return nil, fmt.Errorf("%s.deploy.restart_policy.condition: %q must be none, on-failure or any", at, r.Condition)
		}
		return out, nil
	}
	name, attempts, counted := strings.Cut(c.Restart, ":")
	out := &swarm.RestartPolicy{}
	switch name {
	case "":
		return nil, nil //nolint:nilnil // nothing was asked for
	case types.RestartPolicyNo:
		out.Condition = swarm.RestartPolicyConditionNone
	case types.RestartPolicyAlways, types.RestartPolicyUnlessStopped:
		out.Condition = swarm.RestartPolicyConditionAny
	case types.RestartPolicyOnFailure:
		out.Condition = swarm.RestartPolicyConditionOnFailure
	default:
		return nil, fmt.Errorf("%s.restart: %q must be no, always, on-failure[:N] or unless-stopped", at, c.Restart)
	}
	if counted {
		n, err := strconv.ParseUint(attempts, 10, 64)
		if err != nil || name != types.RestartPolicyOnFailure {
			return nil, fmt.Errorf("%s.restart: %q must be no, always, on-failure[:N] or unless-stopped", at, c.Restart)
		}
		out.MaxAttempts = &n
	}
	return out, nil
}

// composeRestart returns the value for Service.Restart.
func composeRestart(c types.ServiceConfig, d *types.DeployConfig) string {
	r := d.RestartPolicy
	switch {
	case r == nil:
		return cmp.Or(c.Restart, types.RestartPolicyNo)
	case r.Condition == "on-failure" && r.MaxAttempts != nil:
		return fmt.Sprintf("%s:%d", r.Condition, *r.MaxAttempts)
	case r.Condition == "any":
		return types.RestartPolicyAlways
	case r.Condition == "none" || r.Condition == "":
		return types.RestartPolicyNo
	default:
		return r.Condition
	}
}

func modeOf(at string, c types.ServiceConfig, d *types.DeployConfig) (swarm.ServiceMode, error) {
	replicas := uint64(1)
	given := c.Scale != nil || d.Replicas != nil
	if given {
		n := c.GetScale()
		if n < 0 {
			return swarm.ServiceMode{}, fmt.Errorf("%s.deploy.replicas: %d is negative", at, n)
		}
		replicas = uint64(n)
	}
	switch strings.ToLower(d.Mode) {
	case "", "replicated":
		return swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &replicas}}, nil
	case "replicated-job":
		return swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: &replicas, TotalCompletions: &replicas}}, nil
	}
	if d.Replicas != nil && strings.HasPrefix(d.Mode, "global") {
		return swarm.ServiceMode{}, fmt.Errorf("%s.deploy.replicas: a %s service has one task on every node, so it has no number of replicas",
			at, d.Mode)
	}
	switch strings.ToLower(d.Mode) {
	case "global":
		return swarm.ServiceMode{Global: &swarm.GlobalService{}}, nil
	case "global-job":
		return swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}}, nil
	default:
		return swarm.ServiceMode{}, fmt.Errorf("%s.deploy.mode: %q must be replicated, global, replicated-job or global-job", at, d.Mode)
	}
}

func placementOf(at string, c types.ServiceConfig, d *types.DeployConfig) (*swarm.Placement, error) {
	out := &swarm.Placement{Constraints: orNil(d.Placement.Constraints), MaxReplicas: d.Placement.MaxReplicas}
	for _, p := range d.Placement.Preferences {
		out.Preferences = append(out.Preferences, swarm.PlacementPreference{Spread: &swarm.SpreadOver{SpreadDescriptor: p.Spread}})
	}
	if c.Platform != "" {
		parts := strings.Split(c.Platform, "/")
		if len(parts) < 2 || len(parts) > 3 {
			return nil, fmt.Errorf("%s.platform: %q is not of the form os/architecture", at, c.Platform)
		}
		out.Platforms = []swarm.Platform{{OS: parts[0], Architecture: parts[1]}}
	}
	if len(out.Constraints) == 0 && len(out.Preferences) == 0 && out.MaxReplicas == 0 && len(out.Platforms) == 0 {
		return nil, nil //nolint:nilnil // nothing was asked for
	}
	return out, nil
}

func updateOf(at string, u *types.UpdateConfig) (*swarm.UpdateConfig, error) {
	if u == nil {
		return nil, nil //nolint:nilnil // nothing was asked for
	}
	out := &swarm.UpdateConfig{
		Parallelism: 1, Delay: time.Duration(u.Delay), FailureAction: swarm.FailureAction(u.FailureAction), Monitor: time.Duration(u.Monitor),
		MaxFailureRatio: u.MaxFailureRatio, Order: swarm.UpdateOrder(u.Order),
	}
	if u.Parallelism != nil {
		out.Parallelism = *u.Parallelism
	}
	switch out.FailureAction {
	case "", swarm.UpdateFailureActionPause, swarm.UpdateFailureActionContinue, swarm.UpdateFailureActionRollback:
	default:
		return nil, fmt.Errorf("%s.failure_action: %q must be pause, continue or rollback", at, u.FailureAction)
	}
	switch out.Order {
	case "", swarm.UpdateOrderStopFirst, swarm.UpdateOrderStartFirst:
	default:
		return nil, fmt.Errorf("%s.order: %q must be stop-first or start-first", at, u.Order)
	}
	return out, nil
}
