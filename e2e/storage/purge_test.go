package storage

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

const purgedStack = `
x-app: &app {image: IMAGE, command: [serve], deploy: {update_config: {monitor: 100ms}}}
services:
  app:
    <<: *app
    volumes: ["data:/data", "common:/common", "shop_given:/given", "/anonymous"]
    secrets: [password, key]
volumes: {data: , common: , shop_given: {external: true}}
secrets: {password: {file: secret}, key: {file: secret}}
`

// neighbourStack has names that also fit the stack shop, and uses some of its objects.
const neighbourStack = `
services:
  app:
    image: IMAGE
    command: [serve]
    deploy: {update_config: {monitor: 100ms}}
    volumes: ["data:/data", "shop_common:/common"]
    secrets: [shop_key]
    networks: [shop_default]
volumes: {data: , shop_common: {external: true}}
secrets: {shop_key: {external: true}}
networks: {shop_default: {external: true}}
`

func TestPurge(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 0)
	s.LoadImages(t)
	s.Docker(t, "m1", "volume", "create", "shop_given")
	shop, neighbour := s.NewProject(t, "shop", purgedStack), s.NewProject(t, "shop_eu", neighbourStack)
	shop.Write(t, "secret", "first")
	shop.Must(t, "", "env set shop MODE=live")
	shop.Must(t, "", harness.DeployAndWait)
	shop.Must(t, "second", "secret rotate shop_password")
	neighbour.Must(t, "", harness.DeployAndWait+" --accept")
	s.ExecInTask(t, "m1", "shop_eu_app", "sh", "-c", "printf own >/data/a; printf common >/common/a")
	want := func(kind, names string) {
		t.Helper()
		all := strings.Fields(s.Docker(t, "m1", kind, "ls", "--format", "{{.Name}}", "--filter", "name=shop"))
		if got := strings.Join(all, " "); got != names {
			t.Errorf("%s ls: %s, want %s", kind, got, names)
		}
	}

	t.Log("nothing changes without consent")
	shop.Must(t, "", "rm shop --purge --plan", "shop_data", "MODE", "a service outside the stack uses it")
	if out, err := shop.Skep(t, "", "rm", "shop", "--purge"); err == nil || !strings.Contains(out, "--yes") {
		t.Errorf("a purge from a script: %v", harness.Unexpected(out, err))
	}
	if out, err := shop.Skep(t, "", "rm", "SHOP", "--purge", "--yes"); err == nil || !strings.Contains(out, "skep rm shop --purge") {
		t.Errorf("a purge in other letters: %v", harness.Unexpected(out, err))
	}
	want("service", "shop_app shop_eu_app")

	shop.Must(t, "", "rm shop --purge --yes", "removed volume shop_data", "purged stack shop")
	want("service", "shop_eu_app")
	want("volume", "shop_common shop_eu_data shop_given")
	want("network", "shop_default")
	shop.Must(t, "", "env ls", "no variables")
	if secrets := s.Docker(t, "m1", "secret", "ls"); strings.Contains(secrets, "password") || !strings.Contains(secrets, "shop_key") {
		t.Errorf("the secrets that are left:\n%s", secrets)
	}
	neighbour.WantFiles(t, "app", "owncommon", "/data/a", "/common/a")

	t.Log("a stack that was removed before")
	neighbour.Must(t, "", "env set shop_eu MODE=eu")
	neighbour.Must(t, "", "rm shop_eu", "volume shop_eu_data stays", "its variables stay: MODE", "skep rm shop_eu --purge")
	shop.Must(t, "", "rm shop --purge --yes", "a removed service of another stack has used it")
	want("volume", "shop_common shop_eu_data shop_given")
	neighbour.Must(t, "", "rm shop_eu --purge --yes")
	want("volume", "shop_common shop_given")
	shop.Must(t, "", "rm shop --purge --yes")
	want("volume", "shop_given")
	if out, err := shop.Skep(t, "", "rm", "shop_eu", "--purge", "--yes"); err == nil || !strings.Contains(out, "there is no stack") {
		t.Errorf("a second purge: %v", harness.Unexpected(out, err))
	}
}
