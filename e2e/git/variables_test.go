package git

import (
	"strings"
	"testing"
)

const withEnvFile = `
x-idle: &idle {image: IMAGE, entrypoint: [sleep, "9999"], stop_signal: SIGKILL, env_file: .env}
services:
  web:
    <<: *idle
    deploy: {replicas: "${REPLICAS:-1}", update_config: {monitor: 1s}, labels: {skep.secret.env: PASSWORD}}
  worker:
    <<: *idle
    deploy: {update_config: {monitor: 1s}}
`

// TestEnvFile deploys a project with `env_file: .env` from a checkout that has the values of production, and from git.
func TestEnvFile(t *testing.T) {
	t.Parallel()
	f := emptyForge(t, 1)
	url, credentials := f.ServeHTTPS(t)
	const (
		deploy = "skep deploy --name staging --resolve-image never --wait"
		read   = `; for s in web worker; do skep exec staging_$s sh -c 'echo '$s': $API_KEY/$PASSWORD/$LOCAL.'; done`
		marker = "marker-of-the-password"
	)
	first := f.Push(t, "first", "compose.yaml", withEnvFile, ".gitignore", ".env\n")
	f.WantFailure(t, deploy, "skep env set staging --env-file .env")
	f.Write(t, ".env", "API_KEY=test\nPASSWORD="+marker+"\n")
	f.Sh(t, "skep env set staging --env-file .env")
	f.Write(t, ".env", "API_KEY=live\nPASSWORD=live\nLOCAL=laptop\n")
	f.Want(t, deploy+read, "other values for API_KEY, PASSWORD", "created secret staging_web.env.PASSWORD",
		"note: service staging_worker does not get PASSWORD", "web: test/"+marker+"/laptop.", "worker: test//laptop.")
	f.WantFailure(t, "skep git add --yes staging "+url+credentials, "not set here: LOCAL", "is held")
	f.Want(t, "skep git sync --accept staging --commit "+first+read, "web: test/"+marker+"/.", "worker: test//.")

	// The advice of the warning works, and a new value reaches both services.
	f.Push(t, "second", "compose.yaml", strings.Replace(withEnvFile, "1s}}", "1s}, labels: {skep.secret.env: PASSWORD}}", 1))
	f.Want(t, "skep env set staging PASSWORD=2-"+marker+"; skep git sync staging"+read, "web: test/2-"+marker, "worker: test/2-"+marker)

	const records = "skep env ls staging; skep --json env ls; skep --json audit ls --tail 1000"
	if out := f.Want(t, records, "(hidden) (admin"); strings.Contains(out, marker) {
		t.Errorf("a value is shown without --values:\n%s", out)
	}
	f.Want(t, "skep env rollback staging PASSWORD; skep env apply staging"+read, "`skep env apply staging`", "web: test/"+marker)

	f.Sh(t, "skep env set staging REPLICAS=3-"+marker)
	f.WantFailure(t, "skep git sync staging", `"<REPLICAS>" is not a number`)
	f.Push(t, "third", "compose.yaml", "services: {web: {image: 'IMAGE', hostname: a, volumes: ['/$REPLICAS:/a']}}")
	f.WantFailure(t, "skep git sync staging", "skep allow mount /3-")
	viewer := f.asUser(t, "vic", "--role viewer")
	seen := f.Want(t, viewer+`skep git ls staging; skep status || true; skep logs skep-git_staging; skep history staging; skep events
		skep --json ls; unset -f skep; docker service inspect staging_web staging_worker`, "API_KEY=(hidden)", "/<value of REPLICAS>")
	if strings.Contains(seen, marker) {
		t.Error("a viewer sees a stored value")
	}
}

// TestPlainVariableBecomesSecret adds the label to a running service, and removes it again.
func TestPlainVariableBecomesSecret(t *testing.T) {
	t.Parallel()
	f := emptyForge(t, 1)
	file := func(labels string) string {
		return `services: {web: {image: IMAGE, entrypoint: [sleep, "9999"], stop_signal: SIGKILL, environment: [PASSWORD],
  deploy: {update_config: {monitor: 1s}, labels: {` + labels + `}}}}`
	}
	const deploy, read = "skep deploy --name shop --resolve-image never --wait", `; skep exec shop_web sh -c 'echo "[$PASSWORD]"'`
	f.Write(t, "compose.yaml", file("skep.secret.env: PASSWORD"))
	f.WantFailure(t, deploy, "lists PASSWORD, which has no value", "skep secret create shop_web.env.PASSWORD FILE")
	f.Write(t, "compose.yaml", file(""))
	f.Sh(t, "PASSWORD=one "+deploy)
	f.Write(t, "compose.yaml", file("skep.secret.env: PASSWORD"))
	f.Want(t, "PASSWORD=$'two\\n' "+deploy+read, "[two\n]")
	f.Want(t, deploy+read, "keeps the value that the swarm has", "[two\n]")
	f.Want(t, "echo three | skep secret rotate shop_web.env.PASSWORD"+read, "[three]")
	f.Want(t, "PASSWORD= skep deploy --name shop --resolve-image never --plan", "not set here: PASSWORD")
	f.Write(t, "compose.yaml", file(""))
	f.Want(t, "PASSWORD=four "+deploy+read, "[four]")
}

const withHostAccess = `
x-idle: &idle {image: IMAGE, entrypoint: [sleep, "9999"], stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}}
services:
  agent: {<<: *idle, volumes: ["${DATA_DIR:-/var}:/host:ro"], secrets: [password]}
  web: {<<: *idle, environment: [GREETING], secrets: [license]}
secrets:
  password: {environment: PASSWORD}
  license: {file: "${LICENSE:-license.txt}"}
`

// TestOperatorVariables lets an operator store variables that an admin's files use.
func TestOperatorVariables(t *testing.T) {
	t.Parallel()
	f := emptyForge(t, 1)
	f.Write(t, "compose.yaml", withHostAccess, "license.txt", "licensed", "private.txt", "private")
	ola := f.asUser(t, "ola", "--role operator --stack shop")
	const (
		deploy = "skep deploy --name shop --resolve-image never --wait"
		state  = `; docker service inspect shop_agent -f '{{(index .Spec.TaskTemplate.ContainerSpec.Mounts 0).Source}}.'
			skep exec shop_agent cat /run/secrets/password; skep exec shop_web sh -c 'cat /run/secrets/license; echo $GREETING'`
	)
	f.Sh(t, "skep env set shop DATA_DIR=/opt PASSWORD=first")
	f.Sh(t, ola+"skep env set shop GREETING=hello DATA_DIR=/opt")
	f.Want(t, deploy+state+"; skep env ls shop", "/opt.\nfirstlicensedhello", "operator: user ola")

	for _, c := range [][3]string{
		{"set shop DATA_DIR=/srv", "services.agent.volumes./host.source uses the stored variable DATA_DIR, which user ola has set", "set shop DATA_DIR=/opt"},
		{"rm shop DATA_DIR", "DATA_DIR, which user ola has removed", "set shop DATA_DIR=/opt"},
		{"set shop PASSWORD=second", "secrets.password uses the stored variable PASSWORD", "set shop PASSWORD=first"},
		{"set shop LICENSE=private.txt", "selects a path on this computer", "rm shop LICENSE"},
	} {
		f.Sh(t, ola+"skep env "+c[0])
		f.WantFailure(t, deploy, c[1], "nothing was changed")
		f.WantFailure(t, "skep deploy --name shop --plan", c[1])
		f.Want(t, "skep env "+c[2]+state, "/opt.\nfirstlicensedhello")
	}

	// The secret also reaches a privileged service that the deployment leaves out.
	f.Write(t, "secret.yaml", "services: {other: {image: IMAGE, secrets: [password]}}\nsecrets: {password: {environment: PASSWORD}}")
	f.Sh(t, ola+"skep env set shop PASSWORD=second; skep env rm shop DATA_DIR")
	f.WantFailure(t, deploy+" secret.yaml", "its use by service shop_agent")
	f.Want(t, "skep env set shop PASSWORD=second; skep env rm shop DATA_DIR; "+deploy+state, "confirmed PASSWORD", "/var.\nsecond")

	// What is granted is not privileged.
	f.Sh(t, "skep allow mount /srv:ro --stack shop; "+ola+"skep env set shop DATA_DIR=/srv")
	f.WantFailure(t, deploy, "the bind mount of /var") // which it still has
	f.Want(t, "skep allow mount /var/tmp:ro --stack shop; DATA_DIR=/var/tmp "+deploy+"; "+deploy+state, "/srv.\nsecond")

	// Some settings need an admin although the service has no host access.
	f.Sh(t, "skep user add bob --role operator --stack bank -o bob.dockercontext; "+ola+"skep env set shop NAME=bank-web SCORE=-500 TAG=1")
	for setting, refusal := range map[string]string{
		"image: $NAME": "an image that may belong to another stack", "image: IMAGE, oom_score_adj: $SCORE": "the OOM score adjustment",
	} {
		f.Write(t, "other.yaml", "services: {other: {"+setting+"}}")
		f.WantFailure(t, deploy+" other.yaml", refusal)
	}
	f.Write(t, "other.yaml", "services: {other: {image: 'bank-web', oom_score_adj: -500, environment: [TAG]}}")
	f.Sh(t, "skep deploy --name shop --resolve-image never --plan other.yaml")
}
