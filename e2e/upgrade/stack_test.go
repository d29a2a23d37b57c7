package upgrade

import (
	"strings"
	"testing"
)

const deskStack = `
services:
  web:
    image: IMAGE
    environment: [GREETING]
    secrets: [password]
    volumes: ["./site.conf:/site.conf:ro"]
    deploy: {mode: global, update_config: {monitor: 100ms, parallelism: 0}, rollback_config: {monitor: 100ms, parallelism: 0}}
secrets: {password: {file: ./password}}
`

// stackScenario has two releases of a stack with a stored variable, a secret and a copied file. It checks what each client
// may do with it during and after the upgrade.
func stackScenario(t *testing.T, s *servers) scenario {
	const (
		deploy      = "skep deploy --name desk --resolve-image never --wait --copy-files"
		showContent = "skep exec desk_web sh -c 'echo $GREETING $(cat /site.conf) $(cat /run/secrets/password)'"
	)
	project := s.newProject(t)
	project.Write(t, "compose.yaml", deskStack, "site.conf", "copied", "password", "secret")
	project.Sh(t, withClient(s.old, "skep env set desk GREETING=first; "+deploy+"; skep env set desk GREETING=second; "+deploy))
	tasks := taskIDs(t, s.Swarm, "desk_web")

	halfway := func(t *testing.T) {
		onM2 := "SKEP_HOST=unix://" + s.Node(t, "m2").Socket + " "
		for _, write := range []string{"skep env set desk GREETING=refused", "skep maintenance on desk", deploy} {
			out := project.WantFailure(t, onM2+write, "upgrade")
			if strings.Count(out, "m1") != 1 || strings.Count(out, "m3") != 1 {
				t.Errorf("%s does not name the managers m1 and m3 in one error:\n%s", write, out)
			}
		}
		project.Want(t, onM2+"skep ls", "desk_web")
		project.Want(t, onM2+"skep history desk_web", "REVISION")
		s.Docker(t, "m2", "node", "update", "--label-add", "halfway=true", "w1")
		project.Want(t, withClient(s.old, deploy), "unchanged service desk_web")
	}

	upgraded := func(t *testing.T) {
		for _, command := range []string{deploy, "skep rollback desk", "skep rollback desk_web"} {
			project.Want(t, withClient(s.old, "if "+command+"; then exit 1; fi"), "upgrade")
		}
		project.Want(t, withClient(s.old, "skep ls"), "desk_web")
		project.Want(t, deploy, "unchanged service desk_web")
		wantSameTasks(t, s.Swarm, tasks, "desk_web")
		project.Want(t, showContent, "second copied secret")
		project.Want(t, "skep rollback desk; "+showContent, "first copied secret")
		project.Want(t, "skep rm desk --purge --yes", "purged stack desk")
		left := project.Sh(t, "skep env ls; skep secret ls; skep volume ls")
		if strings.Contains(left, "desk") {
			t.Errorf("after the purge:\n%s", left)
		}
	}
	return scenario{name: "stack", halfway: halfway, upgraded: upgraded}
}
