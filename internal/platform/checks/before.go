package checks

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Before returns the preflight checks, which apply only before a node starts: a running node already holds its
// ports and has a runtime. OCI runtimes are searched for in $PATH and dirs.
func Before(s System, dirs ...string) []Check {
	ports := []port{
		{
			number: 2377, protocol: "tcp", does: "for managers",
			lost:   "this machine cannot be a manager, unless --listen-addr names another port",
			remedy: "stop that program, or run `skep up --listen-addr 0.0.0.0:PORT`",
		},
		{
			number: 4789, protocol: "udp", does: "for overlay networks",
			lost:   "overlay networks do not work, unless the swarm uses another port",
			remedy: "stop that program, or create the swarm with `skep up --data-path-port PORT`",
		},
		{
			number: 7946, protocol: "tcp", does: "for gossip with Docker Engines", minor: true,
			lost: "Docker Engines cannot join the swarm as workers", remedy: "stop that program if Docker Engines need to join",
		},
		{
			number: 7946, protocol: "udp", does: "for gossip with Docker Engines", minor: true,
			lost: "Docker Engines cannot join the swarm as workers", remedy: "stop that program if Docker Engines need to join",
		},
	}
	var out []Check
	for _, p := range ports {
		out = append(out, p.check(s))
	}
	return append(
		out, s.runtimeCheck(dirs), s.enginesCheck(), defaultRouteCheck(),
		Check{
			Name: "memory-size", Probe: func(context.Context) error { return probeMemory(memorySize()) }, Minor: true,
			Seen: func() string { return fmt.Sprintf("%d MB", memorySize()/1e6) },
			Lost: "little memory is left for containers", Remedy: "use this machine as a worker, and give its containers memory limits",
		},
		Check{
			Name: "host-name", Probe: func(context.Context) error { return s.probeHostName(hostName()) }, Minor: true, Seen: hostName,
			Lost: "programs such as sudo may wait for a DNS server", Remedy: run("echo 127.0.1.1 %s >> /etc/hosts", hostName()),
		},
	)
}

// runtimeCheck checks that an OCI runtime is installed and runs.
func (s System) runtimeCheck(dirs []string) Check {
	seen := ""
	return Check{
		Name: "oci-runtime", Lost: "no container can start", Remedy: s.install("crun"), Seen: func() string { return seen },
		Probe: func(ctx context.Context) error {
			for _, name := range []string{"crun", "runc"} {
				for _, program := range append([]string{name}, each(dirs, func(dir string) string { return filepath.Join(dir, name) })...) {
					path, err := exec.LookPath(program)
					if err != nil {
						continue
					}
					out, err := exec.CommandContext(ctx, path, "--version").Output()
					if first, _, _ := strings.Cut(string(out), "\n"); err == nil {
						seen = path + ", " + first
						return nil
					}
				}
			}
			return errors.New("neither crun nor runc is installed, or they do not run")
		},
	}
}

// An engine is another container engine, with a note on how it affects Skep.
type engine struct {
	process, name, means string
	untested             bool
}

// enginesCheck reports other container engines running on this host.
func (s System) enginesCheck() Check {
	const (
		beside   = "runs; Skep works beside it, with containers and images of its own"
		untested = "runs, and both change the firewall"
	)
	known := []engine{
		{"k3s-server", "k3s", untested, true},
		{"k3s-agent", "k3s", untested, true},
		{"kubelet", "Kubernetes", untested, true},
		{"dockerd", "Docker", beside, false},
		{"podman", "Podman", beside, false},
		{"containerd", "containerd", beside, false},
	}
	seen := ""
	return Check{
		Name: "other-engines", Minor: true, Lost: "Skep is not tested beside it",
		Remedy: "use another machine, or look at `skep status` once the node runs",
		Seen:   func() string { return seen },
		Probe: func(context.Context) error {
			running := s.processes()
			for _, e := range known { // the first one may have started the others
				if !slices.Contains(running, e.process) {
					continue
				}
				seen = e.name + " " + e.means
				if e.untested {
					return errors.New(seen)
				}
				return nil
			}
			seen = "none runs"
			return nil
		},
	}
}

// processes returns the names of all running processes.
func (s System) processes() []string {
	found, _ := filepath.Glob(s.path("proc/[0-9]*/comm")) // its only error is a bad pattern
	return each(found, func(file string) string {
		name, _ := os.ReadFile(file) // it may have ended
		return strings.TrimSpace(string(name))
	})
}
