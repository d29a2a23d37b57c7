package admissionrules_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

const digest = "@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"

// service describes a service by words: an image, "port=80", "mount=/etc", "cap=NET_ADMIN", "replicas=3",
// "memory", "cpus", "user=0", "host", or a label "key=value".
func service(t testing.TB, text string) *api.ServiceSpec {
	t.Helper()
	c := &api.ContainerSpec{Image: "app:1"}
	r := &api.ReplicatedService{Replicas: 1}
	s := &api.ServiceSpec{
		Annotations: &api.Annotations{Name: "shop_web", Labels: map[string]string{}},
		Task: &api.TaskSpec{
			Runtime: &api.TaskSpec_Container{Container: c}, Resources: &api.ResourceRequirements{Limits: new(api.Resources)},
		},
		Mode:     &api.ServiceSpec_Replicated{Replicated: r},
		Endpoint: new(api.EndpointSpec),
	}
	for word := range strings.FieldsSeq(text) {
		key, value, _ := strings.Cut(word, "=")
		n := uint32(0)
		for _, d := range value {
			n = 10*n + uint32(d-'0')
		}
		switch key {
		case "port":
			s.Endpoint.Ports = append(s.Endpoint.Ports, &api.PortConfig{PublishedPort: n, TargetPort: 80})
		case "mount":
			path, readonly := strings.CutSuffix(value, ":ro")
			c.Mounts = append(c.Mounts, &api.Mount{Type: api.Mount_BIND, Source: path, Target: "/x", Readonly: readonly})
		case "volume":
			kind, device, _ := strings.Cut(value, ":")
			c.Mounts = append(c.Mounts, &api.Mount{Type: api.Mount_VOLUME, Source: "v", VolumeOptions: &api.Mount_VolumeOptions{
				DriverConfig: &api.Driver{Name: "local", Options: map[string]string{"type": kind, "device": device}},
			}})
		case "cap":
			c.CapabilityAdd = append(c.CapabilityAdd, value)
		case "replicas":
			r.Replicas = uint64(n)
		case "memory":
			s.Task.Resources.Limits.MemoryBytes = 1 << 30
		case "cpus":
			s.Task.Resources.Limits.NanoCpus = 1e9
		case "user":
			c.User = value
		case "host":
			s.Task.Networks = append(s.Task.Networks, &api.NetworkAttachmentConfig{Target: "host"})
		default:
			if strings.Contains(key, ".") && value != "" && !strings.ContainsAny(key, "/:") {
				s.Annotations.Labels[key] = value
				continue
			}
			c.Image = word
		}
	}
	return s
}

func set(t testing.TB, rules ...*skepv1.RuleSetting) admissionrules.Set {
	t.Helper()
	s := admissionrules.Set{Admission: new(skepv1.AdmissionRules)}
	for _, given := range rules {
		read, err := admissionrules.Read(given)
		if err != nil {
			t.Fatal(err)
		}
		s.Admission.Rules = append(s.Admission.Rules, read)
	}
	return s
}

func TestRules(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		rule    string // with its values
		service string
		want    string // what it refuses, with commas between; "" for nothing
	}{
		{"no-floating-tags", "nginx", "image nginx:latest"},
		{"no-floating-tags", "nginx:latest", "image nginx:latest"},
		{"no-floating-tags", "nginx:latest" + digest, "image nginx:latest"},
		{"no-floating-tags", "docker.io/library/nginx:latest", "image nginx:latest"},
		{"no-floating-tags", "registry.example:5000/team/app", "image registry.example:5000/team/app:latest"},
		{"no-floating-tags", "nginx:1.29", ""},
		{"no-floating-tags", "nginx:1.29" + digest, ""},
		{"no-floating-tags", "nginx" + digest, ""},
		{"no-floating-tags", "nginx:latest" + digest + " com.docker.stack.image=nginx:latest", "image nginx:latest"},
		{"no-floating-tags", "nginx:latest" + digest + " com.docker.stack.image=nginx:latest" + digest, ""},
		{"no-floating-tags latest stable*", "nginx:stable-alpine", "image nginx:stable-alpine"},
		{"allowed-registries docker.io/library", "nginx:1", ""},
		{"allowed-registries docker.io/library", "acme/app:1", "image acme/app:1 from docker.io"},
		{"allowed-registries index.docker.io", "acme/app:1", ""},
		{"allowed-registries https://Registry.Example:5000/", "registry.example:5000/app:1" + digest, ""},
		{"allowed-registries registry.example:5000", "registry.example/app:1", "image registry.example/app:1"},
		{"allowed-registries ghcr.io/acme", "ghcr.io/acme-evil/app:1", "image ghcr.io/acme-evil/app:1"},
		{"allowed-registries ghcr.io/acme", "ghcr.io/acme/app:1", ""},
		{"limits-required", "app:1", "tasks without a limit for memory, tasks without a limit for cpus"},
		{"limits-required memory", "app:1 memory", ""},
		{"limits-required", "app:1 memory skep.cpu-quota=5000", ""},
		{"limits-required pids", "app:1 memory", "tasks without a limit for pids"},
		{"no-bind-mounts", "mount=/etc volume=nfs::/data", "the bind mount of /etc"},
		{"no-bind-mounts /srv/data/", "mount=/srv/data mount=/srv/data/x/ mount=/srv/data/../database", "the bind mount of /srv/database"},
		{
			"no-bind-mounts /srv", "volume=none:/etc volume=none:/srv/x volume=overlay:overlay",
			`a volume that mounts /etc, a volume that mounts overlay of type "overlay"`,
		},
		{"no-added-capabilities", "cap=CAP_CHOWN cap=setuid cap=ALL", "the capability ALL"},
		{"no-added-capabilities net_bind_service", "cap=CAP_NET_BIND_SERVICE cap=SYS_ADMIN", "the capability SYS_ADMIN"},
		{"no-low-ports", "port=80 port=1024 port=0 port=1023", "the published port 80, the published port 1023"},
		{"no-low-ports 80 443", "port=80 port=443 port=22", "the published port 22"},
		{"no-host-network", "host", "the network host"},
		{"max-replicas 3", "replicas=3", ""},
		{"max-replicas 3", "replicas=4", "4 replicas"},
		{"no-root", "user=0:5", "the user 0:5"},
		{"no-root", "user=root", "the user root"},
		{"no-root", "user=1000:0", ""},
		{"no-root", "app:1", ""},
		{"no-root", `user=1 skep.post-start=[{"command":["x"],"user":"root"},{"command":["x"],"user":"2"}]`, "a hook with the user root"},
		{"no-root", `user=1 skep.backup.dump=[{"command":["x"],"user":"0"}]`, "a hook with the user 0"},
		{"no-privileged", `skep.pre-stop=[{"command":["x"],"privileged":true}]`, "label skep.pre-stop with privileged"},
		{"no-privileged", "skep.privileged=true", "label skep.privileged=true"},
	} {
		words := strings.Fields(c.rule)
		var got []string
		for _, f := range set(t, &skepv1.RuleSetting{Rule: words[0], Values: words[1:]}).Check(nil, service(t, c.service)) {
			if !f.Refused || f.Rule != words[0] || f.Instead == "" {
				t.Errorf("%s, %s: %+v", c.rule, c.service, f)
			}
			got = append(got, f.What)
		}
		if text := strings.Join(got, ", "); text != c.want {
			t.Errorf("%s, %s:\n got %q\nwant %q", c.rule, c.service, text, c.want)
		}
	}
}

func TestUpdates(t *testing.T) {
	t.Parallel()
	s := set(t, &skepv1.RuleSetting{Rule: "no-floating-tags"}, &skepv1.RuleSetting{Rule: "max-replicas", Values: []string{"3"}},
		&skepv1.RuleSetting{Rule: "no-bind-mounts"}, &skepv1.RuleSetting{Rule: "no-low-ports"})
	for _, c := range []struct {
		why, old, now string
		refused       bool
	}{
		{"scaled down, but not far enough", "replicas=10", "replicas=8", false},
		{"scaled up", "replicas=8", "replicas=10", true},
		{"what is wrong stays, and something else changes", "nginx port=80", "nginx port=80 memory", false},
		{"one of two faults is fixed", "nginx port=80", "nginx", false},
		{"another fault takes its place", "nginx:1 port=80", "nginx", true},
		{"the tag moved, which is another image", "nginx:latest" + digest, "nginx:latest" + strings.Replace(digest, "0", "1", 1), true},
		{"a mount can be written to", "mount=/etc:ro", "mount=/etc", true},
		{"a mount cannot be written to any more", "mount=/etc", "mount=/etc:ro", false},
		{"a power over nodes needs its consent with every change of tasks", "skep.privileged=true", "skep.privileged=true memory", true},
		{"such a service may be scaled", "skep.privileged=true replicas=1", "skep.privileged=true replicas=2", false},
	} {
		found := s.Check(service(t, c.old), service(t, c.now))
		if err := admissionrules.Refusal("shop_web", found); (err != nil) != c.refused {
			t.Errorf("%s: %v", c.why, err)
		}
		if !c.refused && len(admissionrules.Warnings("shop_web", found)) == 0 && c.why != "one of two faults is fixed" {
			t.Errorf("%s: no warning for the remaining violation", c.why)
		}
	}
}

func TestStacks(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		setting *skepv1.RuleSetting
		modes   string // of shop_web, monitoring_agent, monitoring and monitor
	}{
		//nolint:dupword // one word for each case
		{&skepv1.RuleSetting{}, "enforce enforce enforce enforce"},
		//nolint:dupword // one word for each case
		{&skepv1.RuleSetting{Warn: true, Except: []string{"monitoring"}}, "warn off off warn"},
		//nolint:dupword // one word for each case
		{&skepv1.RuleSetting{Stacks: []string{"monitoring"}}, "off enforce enforce off"},
		//nolint:dupword // one word for each case
		{&skepv1.RuleSetting{Stacks: []string{"monitoring", "shop"}, Except: []string{"shop_web"}}, "off enforce enforce off"},
	} {
		for _, name := range []string{"no-low-ports", "no-devices"} {
			c.setting.Rule = name
			r, err := admissionrules.ByName(name)
			if err != nil {
				t.Fatal(err)
			}
			s := set(t, c.setting)
			var modes []string
			for _, service := range []string{"shop_web", "monitoring_agent", "monitoring", "monitor"} {
				mode := s.Mode(r, service)
				modes = append(modes, string(mode))
				if given := slices.Contains(s.Consents(service), containeropt.ConsentDevices); r.Consent != "" && given != (mode != admissionrules.Enforce) {
					t.Errorf("%v: service %s has the consent: %v", c.setting, service, given)
				}
			}
			if got := strings.Join(modes, " "); got != c.modes {
				t.Errorf("%v: %s, want %s", c.setting, got, c.modes)
			}
		}
	}
}

func TestTexts(t *testing.T) {
	t.Parallel()
	s := set(t, &skepv1.RuleSetting{Rule: "no-floating-tags"}, &skepv1.RuleSetting{Rule: "no-low-ports", Warn: true})
	found := s.Check(nil, service(t, "nginx port=80 skep.pid=host"))
	want := `service shop_web: rule no-floating-tags refuses image nginx:latest: write a tag that names a version, like nginx:1.29, or ask an admin for an exception (skep policy set no-floating-tags --except)
service shop_web: label skep.pid=host needs an administrator's consent, which this swarm has not given: run ` +
		"`skep allow host-namespaces`"
	if err := admissionrules.Refusal("shop_web", found); err == nil || err.Error() != want || model.KindOf(err) != model.Denied {
		t.Errorf("refusal:\n%v\nwant\n%s", err, want)
	}
	warned := []string{"service shop_web: rule no-low-ports warns of the published port 80: publish a port from 1024 on"}
	if diff := cmp.Diff(warned, admissionrules.Warnings("shop_web", found)); diff != "" {
		t.Error(diff)
	}
}

func TestRead(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"no-floating":       "there is no rule \"no-floating\": choose from allowed-registries, ",
		"no-host-network x": "rule no-host-network takes no values, but got \"x\"",
		"max-replicas": "rule max-replicas requires a value (how many tasks a service may have): run skep " +
			"policy set max-replicas NUMBER",
		"max-replicas 3 4":                   "rule max-replicas takes one value, but got 3 and 4",
		"max-replicas 0":                     "rule max-replicas: \"0\" is not a number of tasks",
		"allowed-registries nginx":           "write registry.example.com, or docker.io/nginx for Docker Hub images",
		"allowed-registries ghcr.io/a/app:1": "is not a registry with an optional repository prefix",
		"no-bind-mounts data":                "\"data\" is not an absolute path",
		"no-low-ports 70000":                 "\"70000\" is not a port number",
		"limits-required ram":                "\"ram\" must be one of memory, cpus, pids",
		"no-added-capabilities 12":           "\"12\" is not the name of a capability",
	} {
		words := strings.Fields(text)
		if _, err := admissionrules.Read(&skepv1.RuleSetting{Rule: words[0], Values: words[1:]}); err == nil || !strings.Contains(err.Error(), want) ||
			model.KindOf(err) != model.Invalid {
			t.Errorf("%s: %v, want %s", text, err, want)
		}
	}
	if _, err := admissionrules.Read(&skepv1.RuleSetting{Rule: "no-root", Except: []string{"shop/*"}}); err == nil {
		t.Error("a stack with a strange name is taken")
	}
}

// TestSpare sets no-root while services run: what they run stays allowed, also on other nodes.
func TestSpare(t *testing.T) {
	t.Parallel()
	web := &api.Service{Id: "web", Spec: service(t, "nginx:1")}
	task := func(image string) *api.Task {
		spec := service(t, image)
		return &api.Task{ServiceId: "web", ServiceAnnotations: spec.GetAnnotations(), Spec: spec.GetTask()}
	}
	all := func(yield func(*api.Service) bool) { yield(web) }
	rule := &skepv1.RuleSetting{Rule: admissionrules.NoRoot}
	admissionrules.Set{}.Spare(rule, all)
	s := admissionrules.Set{Admission: &skepv1.AdmissionRules{Rules: []*skepv1.RuleSetting{rule}}}
	for image, want := range map[string]admissionrules.Mode{"nginx:1": admissionrules.Warn, "nginx:2": admissionrules.Enforce, "nginx:2 user=1000": admissionrules.Off} {
		if got := s.OnNode(task(image)); got != want {
			t.Errorf("%s: %s, want %s", image, got, want)
		}
	}
	web.Spec = service(t, "nginx:2") // refused by its node: setting the rule again does not let it in
	again := &skepv1.RuleSetting{Rule: admissionrules.NoRoot, Except: []string{"monitoring"}}
	s.Spare(again, all)
	s.Admission.Rules[0] = again
	if a, b := s.OnNode(task("nginx:1")), s.OnNode(task("nginx:2")); a != admissionrules.Warn || b != admissionrules.Enforce {
		t.Errorf("after the rule was set again: %s, %s", a, b)
	}
}

// Stored as "/ ", the value would be exported, and read back as "/", which allows every bind mount.
func TestReadRefusesTrailingSpace(t *testing.T) {
	got, err := admissionrules.Read(&skepv1.RuleSetting{Rule: "no-bind-mounts", Values: []string{"/ /"}})
	if err == nil || !strings.Contains(err.Error(), "ends with a space") {
		t.Errorf("got %q, %v", got.GetValues(), err)
	}
}

// FuzzRead reads any value of any rule, and reads what came of it again.
func FuzzRead(f *testing.F) {
	for i, v := range []string{"docker.io/library", "lat*", "memory", "/srv/../x", "CAP_net", "80", "", "3"} {
		f.Add(i, v)
	}
	f.Fuzz(func(t *testing.T, i int, value string) {
		rules := admissionrules.Rules()
		r := rules[uint(i)%uint(len(rules))]
		once, err := admissionrules.Read(&skepv1.RuleSetting{Rule: r.Name, Values: []string{value}})
		if err != nil {
			return
		}
		twice, err := admissionrules.Read(once)
		if err != nil || !slices.Equal(once.GetValues(), twice.GetValues()) {
			t.Errorf("rule %s: %q became %q, then %q: %v", r.Name, value, once.GetValues(), twice.GetValues(), err)
		}
		admissionrules.Set{Admission: &skepv1.AdmissionRules{Rules: []*skepv1.RuleSetting{once}}}.Check(nil, service(t, "nginx port=80 mount=/etc"))
	})
}

// TestContainers: rules hold for containers of docker run too, with its flags in the messages.
func TestContainers(t *testing.T) {
	rules := set(t, &skepv1.RuleSetting{Rule: "no-floating-tags"},
		&skepv1.RuleSetting{Rule: "limits-required", Values: []string{"memory"}, Except: []string{"tools"}},
		&skepv1.RuleSetting{Rule: "no-root", Warn: true})
	for _, c := range []struct {
		name, spec string
		asRoot     bool
		refused    string
		warned     []string
	}{
		{"shop_web", "nginx:1.29 memory user=app", true, "", nil},
		{"shop_web", "nginx:1.29 memory", false, "", nil},
		{
			"shop_web", "nginx memory", false,
			"container shop_web: rule no-floating-tags refuses image nginx:latest: write a tag that names a version, like nginx:1.29, " +
				"or ask an admin for an exception (skep policy set no-floating-tags --except)", nil,
		},
		{
			"shop_web", "nginx:1.29", false,
			"container shop_web: rule limits-required refuses tasks without a limit for memory: set deploy.resources.limits.memory " +
				"in the compose file, or --memory, or ask an admin for an exception (skep policy set limits-required --except)", nil,
		},
		{
			"tools_sh", "nginx:1.29", true, "", []string{
				"container tools_sh: rule no-root warns of the user root of image nginx:1.29: set user in the compose file (docker run --user), " +
					"or build the image with a USER",
			},
		},
		{"shop_web", "nginx:1.29 memory skep.privileged=true", false, "", nil},
	} {
		spec := service(t, c.spec)
		spec.Annotations.Name = c.name
		found := rules.CheckContainer(spec, c.asRoot)
		refused := ""
		if err := admissionrules.Refusal(c.name, found); err != nil {
			refused = err.Error()
		}
		if diff := cmp.Diff(c.refused, refused) + cmp.Diff(c.warned, admissionrules.Warnings(c.name, found)); diff != "" {
			t.Errorf("%s of %s (-want +got):\n%s", c.name, c.spec, diff)
		}
	}
}
