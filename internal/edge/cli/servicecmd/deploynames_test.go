package servicecmd_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

// deployDB deploys the stack s, whose service db has some keys.
func deployDB(t *testing.T, host, keys string) string {
	t.Helper()
	return clitest.Must(t, host, "deploy", "--resolve-image=never", clitest.WriteCompose(t, `
name: s
services: {app: {image: x}, db: {image: x, `+keys+`}}
volumes: {data: {}}
networks: {front: {external: true}}
`))
}

func TestContainerNameIsAlias(t *testing.T) {
	type step struct{ keys, aliases, note string }
	for name, steps := range map[string][]step{
		"new service": {
			{"container_name: sql", "[[sql db]]", ""},
			{"container_name: sql", "[[sql db]]", ""},
			{"container_name: pg", "[[pg db]]", ""},
			{"", "[[db]]", ""},
		},
		"existing service": {
			{"", "[[db]]", ""},
			{"container_name: sql", "[[db]]", "`aliases: [sql]`"},
			{"container_name: sql, networks: {default: {aliases: [sql]}}", "[[sql db]]", ""},
		},
		"external network": {{"container_name: sql, networks: [default, front]", "[[db] [sql db]]", ""}},
		"its own name":     {{"container_name: db", "[[db]]", ""}},
		"another's name":   {{"container_name: app", "[[db]]", "a name of service app"}},
	} {
		f, host := fakeswarm.Start(t)
		clitest.Must(t, host, "deploy", "--resolve-image=never",
			clitest.WriteCompose(t, "{name: proxy, services: {a: {image: x}}, networks: {default: {name: front}}}"))
		for _, s := range steps {
			out := deployDB(t, host, s.keys)
			var aliases [][]string
			for _, a := range f.Find("s_db").Spec.TaskTemplate.Networks {
				aliases = append(aliases, a.Aliases)
			}
			if fmt.Sprint(aliases) != s.aliases || !strings.Contains(out, s.note) || strings.Contains(out, "container_name") != (s.note != "") {
				t.Errorf("%s, %s: the aliases are %v, want %s\n%s", name, s.keys, aliases, s.aliases, out)
			}
		}
	}
}

func TestStableHostname(t *testing.T) {
	const stable, data = "s-db-{{.Task.Slot}}", "volumes: ['data:/data'], "
	for name, c := range map[string]struct {
		deployments []string
		unprotected bool
		want        string
	}{
		"protected":          {deployments: []string{data, data}, want: stable},
		"scaled later":       {deployments: []string{data, data + "scale: 2"}, want: stable},
		"protected by label": {deployments: []string{"deploy: {labels: [skep.stay=true]}"}, unprotected: true, want: stable},
		"own host name":      {deployments: []string{data, data + "hostname: mine"}, want: "mine"},
		"existing service":   {deployments: []string{"", data}},
		"no protection":      {deployments: []string{data}, unprotected: true},
		"opted out":          {deployments: []string{data + "deploy: {labels: [skep.stay=false]}"}},
		"node's socket":      {deployments: []string{"volumes: ['data:/data', '/run/docker.sock:/api']"}},
		"task's socket":      {deployments: []string{data + "deploy: {labels: [skep.api=viewer]}"}},
		"host network":       {deployments: []string{data + "network_mode: host"}},
		"host's namespace":   {deployments: []string{data, data + "uts: host"}},
	} {
		f, host := fakeswarm.Start(t)
		f.ProtectsVolumes = !c.unprotected
		for _, keys := range c.deployments {
			deployDB(t, host, keys)
		}
		if got := f.Find("s_db").Spec.TaskTemplate.ContainerSpec.Hostname; got != c.want {
			t.Errorf("%s: the host name is %q, want %q", name, got, c.want)
		}
	}
}
