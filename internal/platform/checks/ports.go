package checks

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
)

// A port is a port used for communication between nodes.
type port struct {
	number   int
	protocol string // tcp or udp
	does     string
	lost     string
	remedy   string
	minor    bool
}

// check returns a Check that passes if the port is free or held by this node.
func (p port) check(s System) Check {
	return Check{
		Name: fmt.Sprintf("port-%d-%s", p.number, p.protocol), For: "free, " + p.does, Lost: p.lost, Remedy: p.remedy, Minor: p.minor,
		Probe: func(context.Context) error {
			owner, taken := s.Owner(p.protocol, p.number)
			switch {
			case !taken || strings.HasPrefix(owner, "skep") || owner == "" && p.number == model.DefaultVXLANPort && s.inSwarm():
				return nil
			case owner == "" && os.Geteuid() != 0:
				return ErrUnseen
			case owner == "":
				owner = "the kernel, for VXLAN devices of another program, probably Docker's swarm mode,"
			}
			return errors.New(owner + " has the port")
		},
	}
}

// inSwarm reports whether a node on this host has a link to the routing mesh. If so, it has VXLAN devices, for
// which the kernel holds the port.
func (s System) inSwarm() bool {
	found, _ := filepath.Glob(s.path("sys/class/net/ing????????")) // its only error is a bad pattern
	return len(found) > 0
}

// Owner reports whether a port is in use on this host and by which program. The program is empty if the kernel
// holds the port or this process may not inspect the owner.
func (s System) Owner(protocol string, number int) (program string, taken bool) {
	for _, table := range []string{protocol, protocol + "6"} {
		for line := range strings.Lines(s.text("proc/net/" + table)) {
			// sl local_address rem_address st queues timer retransmits uid timeout inode
			f := strings.Fields(line)
			if len(f) < 10 || protocol == "tcp" && f[3] != "0A" { // 0A is TCP_LISTEN
				continue
			}
			_, hex, _ := strings.Cut(f[1], ":")
			if n, err := strconv.ParseUint(hex, 16, 16); err != nil || int(n) != number {
				continue
			}
			taken = true
			program = s.holder("socket:[" + f[9] + "]")
			if program != "" {
				return program, true
			}
		}
	}
	return "", taken
}

// holder returns the name and id of a process that has a file open.
func (s System) holder(file string) string {
	found, _ := filepath.Glob(s.path("proc/[0-9]*/fd/*")) // its only error is a bad pattern
	for _, fd := range found {
		if to, err := os.Readlink(fd); err == nil && to == file {
			pid := filepath.Base(filepath.Dir(filepath.Dir(fd)))
			return s.text("proc/"+pid+"/comm") + " (process " + pid + ")"
		}
	}
	return ""
}
