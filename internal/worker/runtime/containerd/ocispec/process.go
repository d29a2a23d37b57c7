package ocispec

import (
	"cmp"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// Exec returns the specification of a further process in a container that runs.
func Exec(c *Container, m *Machine, rootfs fs.FS, req *container.ExecCreateRequest) (*specs.Process, error) {
	sec, err := readSecurity(c.Host, m)
	if err != nil {
		return nil, err
	}
	p, err := newProcess(c, m, sec, rootfs, cmp.Or(req.User, c.Config.User))
	if err != nil {
		return nil, err
	}
	p.Args, p.Env, p.Terminal = slices.Clone(req.Cmd), docker.MergeEnv(environment(c, req.Tty), req.Env), req.Tty
	if req.WorkingDir != "" {
		p.Cwd = req.WorkingDir
	}
	if req.Privileged { // its AppArmor profile stays the container's, as with Docker
		p.Capabilities = granted(m.Capabilities, p.User)
	}
	if size := req.ConsoleSize; req.Tty && size != nil && size[0] > 0 {
		p.ConsoleSize = &specs.Box{Height: size[0], Width: size[1]}
	}
	return p, nil
}

// newProcess returns what all processes of a container have in common, for the given user.
func newProcess(c *Container, m *Machine, sec security, rootfs fs.FS, user string) (*specs.Process, error) {
	caps, err := capabilities(c.Host, m)
	if err != nil {
		return nil, err
	}
	who, err := LookupUser(rootfs, user, c.Host.GroupAdd)
	if err != nil {
		return nil, err
	}
	if _, _, err := c.UserNS.ToHost(int(who.UID), int(slices.Max(who.AdditionalGids))); err != nil {
		return nil, fmt.Errorf("user %s: %w", user, err)
	}
	return &specs.Process{
		User:            who,
		Cwd:             cmp.Or(c.Config.WorkingDir, "/"),
		Capabilities:    granted(caps, who),
		NoNewPrivileges: sec.noNewPrivileges,
		ApparmorProfile: sec.appArmorProfile(c.Host, m),
		SelinuxLabel:    c.ProcessLabel,
		OOMScoreAdj:     oomScore(c.Host, m),
		Rlimits:         rlimits(c.Host, m),
	}, nil
}

// environment is what a container's processes find set, with or without a terminal.
func environment(c *Container, terminal bool) []string {
	cfg := c.Config
	base := []string{"PATH=" + docker.DefaultPath, "HOSTNAME=" + cfg.Hostname}
	if terminal {
		base = append(base, "TERM=xterm")
	}
	own := map[string]bool{}
	for _, kv := range cfg.Env {
		name, _, _ := strings.Cut(kv, "=")
		own[name] = true
	}
	base = slices.DeleteFunc(base, func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		return own[name]
	})
	for _, kv := range cfg.Env {
		if strings.Contains(kv, "=") { // without a value it means the variable is not to be set
			base = append(base, kv)
		}
	}
	return docker.MergeEnv(base, c.SecretEnv)
}
