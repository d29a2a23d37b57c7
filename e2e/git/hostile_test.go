package git

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestHostileRepository pushes compose files that reach for the job's credentials, the host and another stack.
func TestHostileRepository(t *testing.T) {
	t.Parallel()
	f := emptyForge(t, 1)
	url, credentials := f.ServeHTTPS(t)
	const web = `services: {web: {image: IMAGE, entrypoint: [sleep, "9999"], stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}, %s}}` + "\n"
	f.Push(t, "Start", "compose.yaml", fmt.Sprintf(web, ""))
	f.Sh(t, "echo hidden | skep secret create bank_key; skep env set bank PIN=hidden; skep git add shop "+url+credentials)
	f.Sh(t, fmt.Sprintf("ln -s /proc/1/environ environ; ln -s %s/token token; ln -s /proc/1/root/tmp up", f.ServerDir))
	asFile := func(path string) string {
		return fmt.Sprintf(web, "configs: [c]") + "configs: {c: {file: " + path + "}}"
	}
	for _, c := range [][2]string{
		{asFile("/proc/1/mem"), "permission denied"},
		{asFile("environ"), "permission denied"},
		{asFile("up/work"), "permission denied"},
		{asFile("token"), "no such file"},
		{asFile("../objects/config"), "no such file"},
		{asFile(".git/config"), "no such file"},
		{fmt.Sprintf(web, "env_file: /proc/1/environ"), "permission denied"},
		{fmt.Sprintf(web, "") + "include: [/proc/1/fd/0]", "permission denied"},
		{fmt.Sprintf(web, `environment: ["A=${PIN:?no pin}"]`) + "name: bank", "no pin"},
		{fmt.Sprintf(web, "secrets: [s]") + "secrets: {s: {external: true, name: bank_key}}", "does not exist"},
		{fmt.Sprintf(web, `volumes: ["/etc:/host"]`), "/etc"},
		{fmt.Sprintf(web, "privileged: true"), "privileged"},
		{`services: {web: {build: {dockerfile_inline: "FROM IMAGE"}}}`, "skep allow builds --stack shop"},
		{"", "empty"},
	} {
		f.Push(t, "Reach", "compose.yaml", c[0])
		if out := f.WantFailure(t, "skep git sync shop", c[1]); strings.Contains(out, harness.ForgeToken) || strings.Contains(out, "hidden") {
			t.Errorf("%s has read a secret", c[0])
		}
	}

	// A task of the stack has the job's role and scope, but not its order.
	f.Sh(t, "git update-index --add --cacheinfo 160000,$(git rev-parse HEAD),vendor; mkdir vendor")
	f.Push(t, "Socket", "compose.yaml", strings.Replace(fmt.Sprintf(web, ""), "deploy: {", "deploy: {labels: {skep.api: operator}, ", 1))
	f.Want(t, "skep git sync shop; skep logs skep-git_shop", `"vendor" is a submodule`)
	socket := harness.LastLine(f.Sh(t, `docker inspect --format '{{.State.Pid}}' $(docker ps -q --filter name=shop_web)`))
	f.Want(t, "curl -sS --unix-socket /proc/"+socket+"/root/var/run/docker.sock http://x/skep/v1/git/shop/order", "only the running task")

	f.Sh(t, "truncate -s 201M huge")
	f.Push(t, "Huge")
	f.WantFailure(t, "skep git sync shop", "exceeds the limit of 200 MiB")
	f.Want(t, "skep ls", "shop_web")
}
