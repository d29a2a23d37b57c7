package upgrade

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// oldVariables is a stack that 1.0.0 has deployed with stored variables, a bind mount and `env_file: .env`.
type oldVariables struct{ *harness.Example }

const (
	oldVariablesFile = `
x-idle: &idle {image: ` + testimage.V1 + `, entrypoint: [sleep, "9999"], stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}}
secrets: {key: {environment: KEY}}
services:
  web: {<<: *idle, env_file: .env, environment: [KEY], secrets: [key]}
  agent: {<<: *idle, volumes: ["${DATA_DIR}:/host:ro"]}
`
	deployOldVariables = " deploy --name vars --resolve-image never --wait"
)

func newOldVariables(t *testing.T, u *upgrade) *oldVariables {
	t.Helper()
	v := &oldVariables{Example: &harness.Example{Swarm: u.Swarm, Dir: t.TempDir()}}
	v.Sh(t, "cat >compose.yaml <<'END'"+oldVariablesFile+"END\necho API_KEY=live >.env; "+
		u.old+" env set vars API_KEY=test KEY=k DATA_DIR=/opt; "+u.old+deployOldVariables)
	return v
}

// want runs a script that must print all texts.
func (v *oldVariables) want(t *testing.T, script string, texts ...string) string {
	t.Helper()
	out := v.Sh(t, script)
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Errorf("%s does not print %q", script, text)
		}
	}
	return out
}

// wantUnchanged deploys the unchanged files.
func (v *oldVariables) wantUnchanged(t *testing.T, texts ...string) {
	t.Helper()
	const specs = "docker service inspect vars_web vars_agent -f '{{json .Spec}}'"
	v.want(t, "before=$("+specs+"); skep"+deployOldVariables+`; test "$before" = "$(`+specs+`)"; `+specs,
		append(texts, "API_KEY=live", "KEY=k", "not the stored ones of API_KEY", "in the plain variable KEY")...)
}

func (v *oldVariables) mixed(t *testing.T) {
	t.Helper()
	v.wantUnchanged(t, "a manager that is older than Skep 1.1.0")
}

func (v *oldVariables) upgraded(t *testing.T) {
	t.Helper()
	v.wantUnchanged(t, "vars_web was created before Skep 1.1.0", "whose author is not recorded", "skep env set vars DATA_DIR=VALUE")
	const read = `; for s in web new; do skep exec vars_$s sh -c 'echo '$s' has $API_KEY'; done`
	out := v.want(t, "skep env set vars DATA_DIR=/opt; echo '  new: {<<: *idle, env_file: .env}' >>compose.yaml; skep"+deployOldVariables+
		"; skep"+deployOldVariables+read, "confirmed DATA_DIR", "web has live", "new has test")
	if strings.Contains(out, "not recorded") {
		t.Error("a confirmed variable is still named")
	}
	v.want(t, "echo 'x-skep: {env_file: stored}' >>compose.yaml; rm .env; skep"+deployOldVariables+read+"; skep rm vars", "web has test")
}
