package ocispec

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"
)

// An exec inherits its container's settings unless it overrides them.
func TestExec(t *testing.T) {
	c := testContainer(container.Config{User: "bee", Env: []string{"A=1", "B=2"}, WorkingDir: "/srv"},
		container.HostConfig{Privileged: false, OomScoreAdj: 3})
	plain, err := Exec(c, testMachine(), testRoot(), &container.ExecCreateRequest{Cmd: []string{"ls"}})
	if err != nil {
		t.Fatal(err)
	}
	first := newSpec(t, c, testMachine()).Process
	want := *first
	want.Args = []string{"ls"}
	plain.Env, want.Env = nil, nil // another order, see below
	if d := cmp.Diff(&want, plain); d != "" {
		t.Error(d)
	}
	own, err := Exec(c, testMachine(), testRoot(), &container.ExecCreateRequest{
		Cmd: []string{"sh"}, User: "root", Env: []string{"B=3", "C=4"}, WorkingDir: "/", Tty: true, ConsoleSize: &[2]uint{24, 80},
		Privileged: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	all := testMachine().Capabilities
	if d := cmp.Diff(&specs.Process{
		Terminal: true, ConsoleSize: &specs.Box{Height: 24, Width: 80}, Args: []string{"sh"}, Cwd: "/",
		User: specs.User{AdditionalGids: []uint32{0, 9}},
		Env: []string{
			"B=3", "C=4", "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOSTNAME=0123456789ab", "TERM=xterm", "A=1",
		},
		Capabilities: &specs.LinuxCapabilities{Bounding: all, Effective: all, Permitted: all},
		Rlimits:      first.Rlimits, OOMScoreAdj: new(3), ApparmorProfile: "docker-default",
	}, own); d != "" {
		t.Error(d)
	}
	if _, err := Exec(c, testMachine(), testRoot(), &container.ExecCreateRequest{Cmd: []string{"ls"}, User: "wasp"}); err == nil {
		t.Error("an unknown user is no error")
	}
}

// A secret variable replaces the image's, and the variables of an exec replace both.
func TestSecretVariables(t *testing.T) {
	c := testContainer(container.Config{Cmd: []string{"sh"}, Env: []string{"A=image", "B=image"}}, container.HostConfig{})
	c.SecretEnv = []string{"A=secret", "C=secret"}
	exec, err := Exec(c, testMachine(), testRoot(), &container.ExecCreateRequest{Cmd: []string{"ls"}, Env: []string{"C=exec"}})
	if err != nil {
		t.Fatal(err)
	}
	for last, env := range map[string][]string{"C=secret": newSpec(t, c, testMachine()).Process.Env, "C=exec": exec.Env} {
		if got := slices.Sorted(slices.Values(env)); !slices.Equal(got[:3], []string{"A=secret", "B=image", last}) || len(got) != 5 {
			t.Errorf("the environment is %q", got)
		}
	}
}
