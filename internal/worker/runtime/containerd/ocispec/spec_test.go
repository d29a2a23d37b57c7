package ocispec

import (
	"encoding/json"
	"flag"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/blkiodev"
	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/core/model"
)

var update = flag.Bool("update", false, "rewrite the specifications in testdata")

// nodes are the device nodes of a fake host.
type nodes map[string]specs.LinuxDevice

func (n nodes) At(path, target string) ([]specs.LinuxDevice, error) {
	var out []specs.LinuxDevice
	for _, name := range slices.Sorted(maps.Keys(n)) {
		rest, below := strings.CutPrefix(name, path)
		if !below || rest != "" && rest[0] != '/' {
			continue
		}
		d := n[name]
		d.Path = name
		if target != "" {
			d.Path = target + rest
		}
		out = append(out, d)
	}
	if out == nil {
		return nil, &fs.PathError{Op: "stat", Path: path, Err: fs.ErrNotExist}
	}
	return out, nil
}

func (n nodes) Number(path string) (major, minor int64, ok bool) {
	d, ok := n[path]
	return d.Major, d.Minor, ok
}

// testMachine has cgroup v2, AppArmor and three devices.
func testMachine() *Machine {
	return &Machine{
		Runtime: "crun", CPUs: 4, SwapLimit: true, BlkioWeight: true, AppArmor: true,
		Capabilities: []string{"CAP_CHOWN", "CAP_NET_ADMIN", "CAP_SYS_ADMIN"},
		Devices: nodes{
			"/dev/null":    {Type: "c", Major: 1, Minor: 3},
			"/dev/sda":     {Type: "b", Major: 8, Minor: 0},
			"/dev/snd/seq": {Type: "c", Major: 116, Minor: 1},
		},
		CgroupParent: "/skep", InitProgram: "/opt/skep/skep-init",
	}
}

// testRoot is the root file system of all containers here.
func testRoot() fs.FS {
	return fstest.MapFS{
		"etc/passwd": {Data: []byte("root:x:0:0::/root:/bin/sh\nbee:x:7:8::/:/bin/sh\n")},
		"etc/group":  {Data: []byte("bee:x:8:\nhive:x:9:bee,root\n")},
	}
}

// testContainer is a container as the runtime prepares it for its start.
func testContainer(cfg container.Config, host container.HostConfig) *Container {
	if len(cfg.Cmd) == 0 {
		cfg.Cmd = []string{"serve", "--all"}
	}
	if cfg.Hostname == "" {
		cfg.Hostname = "0123456789ab"
	}
	if host.ShmSize == 0 {
		host.ShmSize = 64 << 20
	}
	return &Container{
		ID: "0123456789abcdef", Config: &cfg, Host: &host,
		Join: map[specs.LinuxNamespaceType]string{specs.NetworkNamespace: "/run/netns/web"},
		Etc:  []string{"/data/web/resolv.conf", "/data/web/hostname", "/data/web/hosts"},
	}
}

// newSpec builds a specification and fails the test on an error.
func newSpec(t *testing.T, c *Container, m *Machine) *specs.Spec {
	t.Helper()
	spec, err := New(c, m, testRoot())
	if err != nil {
		t.Fatal(err)
	}
	return spec
}

// TestSpecifications compares whole specifications with those in testdata. The seccomp filter is long and depends on
// the architecture, so only its presence is checked.
func TestSpecifications(t *testing.T) {
	typical := testContainer(
		container.Config{User: "bee", Env: []string{"MODE=production", "UNSET"}, WorkingDir: "/srv"},
		container.HostConfig{Sysctls: map[string]string{"net.core.somaxconn": "1024"}, Annotations: map[string]string{"org.example.team": "web"}},
	)
	typical.Mounts = []specs.Mount{
		{Destination: "/srv/data", Type: "bind", Source: "/volumes/data/_data", Options: []string{"rbind", "rprivate"}},
		{Destination: "/run/secrets/key", Type: "bind", Source: "/run/skep/f/0", Options: []string{"bind", "ro"}},
	}
	device := func(rate uint64) []*blkiodev.ThrottleDevice {
		return []*blkiodev.ThrottleDevice{{Path: "/dev/sda", Rate: rate}, {Path: "/dev/absent", Rate: 1}}
	}
	limits := container.Resources{
		CPUShares: 512, NanoCPUs: 1.5e9, CpusetCpus: "0-1", CpusetMems: "0", CPURealtimeRuntime: 1000, CPURealtimePeriod: 2000,
		Memory: 32 << 20, MemoryReservation: 16 << 20, MemorySwap: 64 << 20, MemorySwappiness: new(int64(10)), OomKillDisable: new(true),
		PidsLimit: new(int64(77)), BlkioWeight: 300, BlkioWeightDevice: []*blkiodev.WeightDevice{{Path: "/dev/sda", Weight: 200}},
		BlkioDeviceReadBps: device(1 << 20), BlkioDeviceWriteBps: device(2 << 20), BlkioDeviceReadIOps: device(3),
		BlkioDeviceWriteIOps: device(4),
		Ulimits:              []*container.Ulimit{{Name: "nofile", Soft: 100, Hard: 200}, {Name: "memlock", Soft: -1, Hard: -1}},
	}
	for name, c := range map[string]struct {
		container *Container
		filtered  bool
	}{
		"typical": {typical, true},
		"privileged": {
			testContainer(container.Config{Tty: true}, container.HostConfig{Privileged: true, Init: new(true), ConsoleSize: [2]uint{24, 80}}), false,
		},
		"limited": {testContainer(container.Config{}, container.HostConfig{Resources: limits, OomScoreAdj: 500, ReadonlyRootfs: true}), true},
	} {
		t.Run(name, func(t *testing.T) {
			spec := newSpec(t, c.container, testMachine())
			if got := spec.Linux.Seccomp != nil; got != c.filtered {
				t.Errorf("seccomp filter: %v", got)
			}
			spec.Linux.Seccomp = nil
			got, err := json.MarshalIndent(spec, "", "  ")
			if err != nil {
				t.Fatal(err)
			}
			file := filepath.Join("testdata", name+".json")
			if *update {
				if err := os.WriteFile(file, append(got, '\n'), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if d := cmp.Diff(string(want), string(got)+"\n"); d != "" {
				t.Error(d)
			}
		})
	}
}

// TestNamespaces checks what a container shares with the host and with other containers.
func TestNamespaces(t *testing.T) {
	all := []string{"mount", "network=/run/netns/web", "pid", "ipc", "uts", "cgroup"}
	without := func(kind string) []string {
		return slices.DeleteFunc(slices.Clone(all), func(n string) bool { return strings.HasPrefix(n, kind) })
	}
	for name, c := range map[string]struct {
		host container.HostConfig
		v1   bool
		want []string
	}{
		"own":                  {host: container.HostConfig{}, want: all},
		"host network":         {host: container.HostConfig{NetworkMode: "host"}, want: without("network")},
		"host pids":            {host: container.HostConfig{PidMode: "host"}, want: without("pid")},
		"host ipc":             {host: container.HostConfig{IpcMode: "host"}, want: without("ipc")},
		"host names":           {host: container.HostConfig{UTSMode: "host"}, want: without("uts")},
		"host cgroups":         {host: container.HostConfig{CgroupnsMode: "host"}, want: without("cgroup")},
		"cgroup v1":            {v1: true, want: without("cgroup")},
		"private on cgroup v1": {host: container.HostConfig{CgroupnsMode: "private"}, v1: true, want: all},
	} {
		t.Run(name, func(t *testing.T) {
			m := testMachine()
			m.CgroupV1 = c.v1
			spec := newSpec(t, testContainer(container.Config{Domainname: "example.org"}, c.host), m)
			var got []string
			for _, n := range spec.Linux.Namespaces {
				text := string(n.Type)
				if n.Path != "" {
					text += "=" + n.Path
				}
				got = append(got, text)
			}
			if d := cmp.Diff(c.want, got); d != "" {
				t.Error(d)
			}
			if named := spec.Hostname != "" && spec.Domainname != ""; named == c.host.UTSMode.IsHost() {
				t.Errorf("names %q and %q", spec.Hostname, spec.Domainname)
			}
		})
	}
	c := testContainer(container.Config{}, container.HostConfig{PidMode: "container:other"})
	c.Join[specs.PIDNamespace] = "/proc/7/ns/pid"
	if list := newSpec(t, c, testMachine()).
		Linux.Namespaces; !slices.Contains(list, specs.LinuxNamespace{Type: specs.PIDNamespace, Path: "/proc/7/ns/pid"}) {
		t.Errorf("another container's processes: %v", list)
	}
}

// Unsupported settings are rejected, not ignored.
func TestRefusals(t *testing.T) {
	security := func(options ...string) container.HostConfig { return container.HostConfig{SecurityOpt: options} }
	for name, c := range map[string]struct {
		host container.HostConfig
		kind model.Kind
		text string
	}{
		"capability":         {container.HostConfig{CapAdd: []string{"FLY"}}, model.Invalid, `invalid capability: "CAP_FLY"`},
		"dropped capability": {container.HostConfig{CapDrop: []string{"FLY"}}, model.Invalid, `invalid capability: "CAP_FLY"`},
		"unknown option":     {security("what=ever"), model.Invalid, "invalid --security-opt"},
		"option alone":       {security("seccomp"), model.Invalid, "invalid --security-opt"},
		"no-new-privileges":  {security("no-new-privileges=perhaps"), model.Invalid, "invalid --security-opt"},
		"seccomp profile":    {security("seccomp={"), model.Invalid, "Decoding seccomp profile failed"},
		"SELinux":            {security("label=type:spc_t"), model.Precondition, "type:spc_t"},
		"SELinux option":     {security("label=colour:red"), model.Invalid, "colour:red"},
		"network sysctl": {
			container.HostConfig{NetworkMode: "host", Sysctls: map[string]string{"net.core.somaxconn": "1"}},
			model.Invalid,
			"not allowed in host network namespace",
		},
		"ipc sysctl": {
			container.HostConfig{IpcMode: "host", Sysctls: map[string]string{"kernel.sem": "1"}},
			model.Invalid,
			"not allowed in the hosts ipc namespace",
		},
		"group": {container.HostConfig{GroupAdd: []string{"wasps"}}, model.Invalid, "unable to find group"},
		"device": {
			container.HostConfig{Resources: container.Resources{Devices: []container.DeviceMapping{{PathOnHost: "/dev/absent"}}}},
			model.Invalid, `custom device "/dev/absent": no such file or directory`,
		},
		"device rule": {
			container.HostConfig{Resources: container.Resources{DeviceCgroupRules: []string{"x 1:3 r"}}},
			model.Invalid,
			"invalid device cgroup rule format",
		},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := New(testContainer(container.Config{}, c.host), testMachine(), testRoot())
			if model.KindOf(err) != c.kind || !strings.Contains(err.Error(), c.text) {
				t.Errorf("error %v", err)
			}
		})
	}
}

// TestSettings checks how the container's and the daemon's settings affect individual fields.
func TestSettings(t *testing.T) {
	strict := testMachine()
	strict.NoNewPrivileges = true
	noNew := func(s *specs.Spec) string { return strconv.FormatBool(s.Process.NoNewPrivileges) }
	withInit := testMachine()
	withInit.Init = true
	mount := func(spec *specs.Spec, target string) string {
		for _, m := range spec.Mounts {
			if m.Destination == target {
				return m.Type + " " + m.Source + " " + strings.Join(m.Options, ",")
			}
		}
		return ""
	}
	for name, c := range map[string]struct {
		host    container.HostConfig
		machine *Machine
		mounts  []specs.Mount
		got     func(*specs.Spec) string
		want    string
	}{
		"cgroup parent": {
			host: container.HostConfig{Resources: container.Resources{CgroupParent: "bees/"}}, want: "/bees/0123456789abcdef",
			got: func(s *specs.Spec) string { return s.Linux.CgroupsPath },
		},
		"init by default": {
			machine: withInit, want: "/sbin/docker-init -- serve --all",
			got: func(s *specs.Spec) string { return strings.Join(s.Process.Args, " ") },
		},
		"no new privileges by default": {machine: strict, want: "true", got: noNew},
		"new privileges against the default": {
			machine: strict, host: container.HostConfig{SecurityOpt: []string{"no-new-privileges=false"}}, want: "false", got: noNew,
		},
		"no init against the default": {
			machine: withInit, host: container.HostConfig{Init: new(false)}, want: "serve --all",
			got: func(s *specs.Spec) string { return strings.Join(s.Process.Args, " ") },
		},
		"sysctls of its own network": {
			host: container.HostConfig{Sysctls: map[string]string{"net.ipv4.ping_group_range": "0 0"}}, want: "0 0",
			got: func(s *specs.Spec) string { return s.Linux.Sysctl["net.ipv4.ping_group_range"] },
		},
		"no sysctls for another's network": {
			host: container.HostConfig{NetworkMode: "container:other"}, want: "",
			got: func(s *specs.Spec) string { return s.Linux.Sysctl["net.ipv4.ping_group_range"] },
		},
		"sysfs with the machine's network": {
			host: container.HostConfig{NetworkMode: "host"}, want: "bind /sys rbind,rprivate,nosuid,noexec,nodev,ro",
			got: func(s *specs.Spec) string { return mount(s, "/sys") },
		},
		"the machine's shared memory": {
			host: container.HostConfig{IpcMode: "host"}, want: "bind /dev/shm rbind,rprivate",
			got: func(s *specs.Spec) string { return mount(s, "/dev/shm") },
		},
		"no shared memory": {
			host: container.HostConfig{IpcMode: "none"}, want: "",
			got: func(s *specs.Spec) string { return mount(s, "/dev/shm") },
		},
		"hosts of its own": {
			mounts: []specs.Mount{{Destination: "/etc/hosts", Type: "bind", Source: "/mine"}}, want: "bind /mine ",
			got: func(s *specs.Spec) string { return mount(s, "/etc/hosts") },
		},
		"slave mount": {
			mounts: []specs.Mount{{Destination: "/m", Options: []string{"rslave"}}}, want: "rslave",
			got: func(s *specs.Spec) string { return s.Linux.RootfsPropagation },
		},
		"shared mount beside a slave": {
			mounts: []specs.Mount{{Destination: "/m", Options: []string{"rslave"}}, {Destination: "/n", Options: []string{"rshared"}}},
			want:   "rshared",
			got:    func(s *specs.Spec) string { return s.Linux.RootfsPropagation },
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := c.machine
			if m == nil {
				m = testMachine()
			}
			k := testContainer(container.Config{}, c.host)
			k.Mounts = c.mounts
			if got := c.got(newSpec(t, k, m)); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// The input is not modified: the runtime keeps it for later starts.
func TestInputIsNotModified(t *testing.T) {
	c := testContainer(container.Config{},
		container.HostConfig{Annotations: map[string]string{"a": "b"}, Sysctls: map[string]string{"net.core.somaxconn": "1"}})
	c.Mounts = make([]specs.Mount, 1, 9) // with room to append to
	before, err := json.Marshal(c)
	if err != nil {
		t.Fatal(err)
	}
	spec := newSpec(t, c, testMachine())
	spec.Annotations["more"], spec.Linux.Sysctl["more"] = "x", "y"
	spec.Process.Args[0] = "other"
	after, err := json.Marshal(c)
	if d := cmp.Diff(string(before), string(after)); d != "" || err != nil || c.Mounts[:2][1].Destination != "" {
		t.Errorf("%s, %v", d, err)
	}
}
