package startable

import (
	"errors"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
)

func TestFaults(t *testing.T) {
	type spec = api.ContainerSpec
	sysctl := func(key string) *spec { return &spec{Sysctls: map[string]string{key: "1"}} }
	ulimit := func(name string, soft, hard int64) *spec {
		return &spec{Ulimits: []*api.ContainerSpec_Ulimit{{Name: name, Soft: soft, Hard: hard}}}
	}
	mount := func(m *api.Mount) *spec { return &spec{Mounts: []*api.Mount{m}} }
	tmpfs := func(options string) *spec {
		return mount(&api.Mount{Type: api.Mount_TMPFS, Target: "/t", TmpfsOptions: &api.Mount_TmpfsOptions{Options: options}})
	}
	owned := &api.SecretReference{Target: &api.SecretReference_File{File: &api.FileTarget{Name: "key", Uid: "www"}}}
	for name, c := range map[string]struct {
		container     *spec
		labels        map[string]string
		limits        *api.Resources
		reservations  *api.Resources
		onHostNetwork bool
		want          string
	}{
		"nothing":               {},
		"sysctl of a network":   {container: sysctl("net/core/somaxconn")},
		"sysctl of IPC":         {container: sysctl("kernel.shmmax"), onHostNetwork: true},
		"sysctl of the host":    {container: sysctl("vm.max_map_count"), want: "set it on the host"},
		"socket buffers":        {container: sysctl("net.core.rmem_max"), want: "set it on the host"},
		"the host's network":    {container: sysctl("net.core.somaxconn"), onHostNetwork: true, want: "host network"},
		"the host's IPC":        {container: sysctl("kernel.shmmax"), labels: map[string]string{"skep.ipc": "host"}, want: "ipc namespace"},
		"unlimited memlock":     {container: ulimit("memlock", -1, -1)},
		"no hard limit":         {container: ulimit("core", 0, -1)},
		"unknown ulimit":        {container: ulimit("nofiles", 1, 1), want: "no ulimit"},
		"soft above hard":       {container: ulimit("nproc", -1, 9), want: "exceeds"},
		"unlimited files":       {container: ulimit("nofile", -1, -1), want: "always limits"},
		"capabilities":          {container: &spec{CapabilityAdd: []string{"net_admin", "CAP_BPF"}, CapabilityDrop: []string{"all"}}},
		"unknown capability":    {container: &spec{CapabilityDrop: []string{"NETADMIN"}}, want: "CAP_NETADMIN"},
		"unknown signal":        {container: &spec{StopSignal: "SIGTREM"}, want: "invalid signal"},
		"relative directory":    {container: &spec{Dir: "app"}, want: "absolute path"},
		"variable without name": {container: &spec{Env: []string{"A", "=b"}}, want: "no name"},
		"NUL in an argument":    {container: &spec{Args: []string{"a\x00"}}, want: "NUL"},
		"long hostname":         {container: &spec{Hostname: strings.Repeat("a", 65)}, want: "at most 64"},
		"long template":         {container: &spec{Hostname: strings.Repeat("{{.Task.Slot}}", 5)}},
		"OOM score":             {container: &spec{OomScoreAdj: 1001}, want: "oom score"},
		"host without name":     {container: &spec{Hosts: []string{"10.0.0.1"}}, want: "host entry"},
		"name server":           {container: &spec{DnsConfig: &api.ContainerSpec_DNSConfig{Nameservers: []string{"dns"}}}, want: "name server"},
		"owner by name":         {container: &spec{Secrets: []*api.SecretReference{owned}}, want: "uid"},
		"relative bind":         {container: mount(&api.Mount{Source: "data", Target: "/d"}), want: "bind mount source"},
		"bind from a template":  {container: mount(&api.Mount{Source: "{{.Service.Labels.dir}}", Target: "/d"})},
		"mount at the root":     {container: mount(&api.Mount{Source: "/d", Target: "/."}), want: "mount target"},
		"tmpfs options":         {container: tmpfs(`[["size","50%"],["uid","33"]]`)},
		"tmpfs owner by name":   {container: tmpfs(`[["uid","www"]]`), want: "uid=www"},
		"little memory":         {limits: &api.Resources{MemoryBytes: 5 << 20}, want: "6MB"},
		"large reservation":     {limits: &api.Resources{MemoryBytes: 8 << 20}, reservations: &api.Resources{MemoryBytes: 9 << 20}, want: "reservation"},
		"little CPU":            {limits: &api.Resources{NanoCpus: 5e6}, want: "0.005"},
	} {
		task := &api.TaskSpec{
			Runtime:   &api.TaskSpec_Container{Container: c.container},
			Resources: &api.ResourceRequirements{Limits: c.limits, Reservations: c.reservations},
		}
		err := errors.Join(Faults(&api.Annotations{Labels: c.labels}, task, c.onHostNetwork)...)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}

func TestSignal(t *testing.T) {
	for text, want := range map[string]int{
		"hup": 1, "SIGTERM": 15, "WINCH": 28, "SYS": 31, "IOT": 6, "64": 64, "RTMIN+3": 37, "SIGRTMAX-1": 63,
		"": 0, "0": 0, "65": 0, "RTMIN-1": 0, "RTMAX+1": 0, "RTMIN3": 0,
	} {
		if got, err := Signal(text); got != want || (err == nil) != (want != 0) {
			t.Errorf("%q: %d, %v, want %d", text, got, err, want)
		}
	}
}
