package ocispec

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
)

// oomScore returns the score by which the kernel's out-of-memory killer chooses. It is set for 0
// as well: without it a container has the daemon's, which its unit protects from the killer. crun
// takes 0 for not set, so it gets the score next to it.
func oomScore(host *container.HostConfig, m *Machine) *int {
	if host.OomScoreAdj == 0 && m.Runtime == "crun" {
		return new(1)
	}
	return new(host.OomScoreAdj)
}

// Default limits on open files, as systemd sets them for services. The daemon's own are high, and programs that
// close every possible descriptor would take seconds with them. A program that needs more raises its soft limit.
const (
	openFiles    = 1024
	maxOpenFiles = 1 << 20
)

// rlimits returns a container's resource limits. Those that the daemon's unit raises for the
// daemon are never left to inheritance; they are what Docker's unit makes them, or
// as much of it as the daemon may give.
func rlimits(host *container.HostConfig, m *Machine) []specs.POSIXRlimit {
	out := []specs.POSIXRlimit{
		{Type: "RLIMIT_NOFILE", Soft: openFiles, Hard: maxOpenFiles},
		{Type: "RLIMIT_NPROC", Soft: unix.RLIM_INFINITY, Hard: unix.RLIM_INFINITY},
		{Type: "RLIMIT_CORE", Soft: unix.RLIM_INFINITY, Hard: unix.RLIM_INFINITY},
	}
	for i, l := range out {
		if most, ok := m.MaxRlimits[l.Type]; ok {
			out[i].Soft, out[i].Hard = min(l.Soft, most), min(l.Hard, most)
		}
	}
	for _, u := range slices.Concat(m.Ulimits, host.Ulimits) {
		limit := specs.POSIXRlimit{Type: "RLIMIT_" + strings.ToUpper(u.Name), Soft: uint64(u.Soft), Hard: uint64(u.Hard)}
		if i := slices.IndexFunc(out, func(l specs.POSIXRlimit) bool { return l.Type == limit.Type }); i >= 0 {
			out[i] = limit
			continue
		}
		out = append(out, limit)
	}
	return out
}
