package servicecmd_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

const shop = `name: shop
services:
  web:
    image: example.test/web
    secrets: [key]
    configs: [settings]
    depends_on: [db]
    deploy: {replicas: 2, update_config: {monitor: 1ms}}
  db:
    image: example.test/db
    deploy: {update_config: {monitor: 1ms}}
secrets: {key: {environment: KEY}}
configs: {settings: {content: "a=1"}}
`

func TestDeployAndRemove(t *testing.T) {
	f, host := fakeswarm.Start(t)
	t.Setenv("KEY", "unused: the program's own environment does not count")
	file := clitest.WriteCompose(t, strings.ReplaceAll(shop, "environment: KEY", "file: key.txt"))
	if err := os.WriteFile(filepath.Join(filepath.Dir(file), "key.txt"), []byte("sesame"), 0o600); err != nil {
		t.Fatal(err)
	}
	out := clitest.Must(t, host, "deploy", "--resolve-image=never", "--wait", file)
	want := "created network shop_default\ncreated secret shop_key\ncreated config shop_settings\n" +
		"created service shop_db\ncreated service shop_web\n"
	if diff := cmp.Diff(want, out); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
	web := f.Find("shop_web").Spec.TaskTemplate.ContainerSpec
	if web.Secrets[0].SecretID != "id-shop_key" || web.Configs[0].ConfigID != "id-shop_settings" {
		t.Errorf("references without ids: %+v %+v", web.Secrets[0], web.Configs[0])
	}

	out = clitest.Must(t, host, "deploy", "--resolve-image=never", file)
	if !strings.Contains(out, "updated service shop_web") || strings.Contains(out, "created") {
		t.Errorf("second deploy: %s", out)
	}

	f.Find("shop_db").Spec.TaskTemplate.ContainerSpec.Image = "example.test/db:latest@sha256:" + strings.Repeat("1", 64)
	for _, how := range []string{"never", "changed"} {
		clitest.Must(t, host, "deploy", "--resolve-image="+how, file)
		if image := f.Find("shop_db").Spec.TaskTemplate.ContainerSpec.Image; !strings.Contains(image, "@sha256:111") {
			t.Errorf("with --resolve-image=%s a redeploy dropped the digest: %s", how, image)
		}
	}
	if slices.ContainsFunc(f.Calls, func(c string) bool { return strings.Contains(c, "/distribution") }) {
		t.Error("the registry was asked")
	}

	less := clitest.WriteCompose(t, "name: shop\nservices: {db: {image: example.test/db}}\n")
	clitest.Must(t, host, "deploy", "--resolve-image=never", less)
	if f.Submitted.Prune {
		t.Error("a deploy without --prune removes services")
	}
	if clitest.Must(t, host, "deploy", "--resolve-image=never", "--prune", less); !f.Submitted.Prune {
		t.Error("--prune was not submitted")
	}

	elsewhere := clitest.WriteCompose(t, "name: shop\nservices: {db: {image: x, networks: [x]}}\nnetworks: {x: {external: true}}\n")
	if _, err := clitest.Run(t, host, "deploy", "--resolve-image=never", elsewhere); err == nil ||
		!strings.Contains(err.Error(), "network x is external in the compose file but does not exist") {
		t.Errorf("a missing external network: %v", err)
	}
	external := clitest.WriteCompose(t, "name: shop\nservices: {db: {image: x, secrets: [x]}}\nsecrets: {x: {external: true}}\n")
	if _, err := clitest.Run(t, host, "deploy", "--resolve-image=never", external); err == nil ||
		!strings.Contains(err.Error(), "secret x is external in the compose file but does not exist") {
		t.Errorf("a missing external secret: %v", err)
	}

	out = clitest.Must(t, host, "rm", "shop")
	if len(f.Services)+len(f.Secrets)+len(f.Configs)+len(f.Networks) != 0 {
		t.Errorf("left over: %v %v %v %v after %s", f.Services, f.Secrets, f.Configs, f.Networks, out)
	}
	if _, err := clitest.Run(t, host, "rm", "shop"); err == nil || !strings.Contains(err.Error(), "there is no stack shop") {
		t.Errorf("second rm: %v", err)
	}
}

func TestForeignServiceIsNotTakenOver(t *testing.T) {
	f, host := fakeswarm.Start(t)
	f.Services["x"] = &swarm.Service{ID: "x", Spec: swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "shop_db"}}}
	_, err := clitest.Run(t, host, "deploy", "--resolve-image=never", clitest.WriteCompose(t, "name: shop\nservices: {db: {image: x}}\n"))
	if err == nil || !strings.Contains(err.Error(), "does not belong to the stack shop") {
		t.Errorf("got %v", err)
	}
	if _, err := clitest.Run(t, host, "rm", "shop_db"); err == nil || !strings.Contains(err.Error(), "shop_db is a service, not a stack") {
		t.Errorf("rm of a service: %v", err)
	}
}

func TestDependencyCycle(t *testing.T) {
	_, host := fakeswarm.Start(t)
	_, err := clitest.Run(t, host, "deploy", "--resolve-image=never",
		clitest.WriteCompose(t, "name: s\nservices:\n  a: {image: x, depends_on: [b]}\n  b: {image: x, depends_on: [a]}\n"))
	if err == nil || !strings.Contains(err.Error(), "cycle") {
		t.Errorf("got %v", err)
	}
}
