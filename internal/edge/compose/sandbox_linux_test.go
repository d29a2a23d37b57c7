package compose_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// TestMain lets the test program be the sandboxed subprocess.
func TestMain(m *testing.M) {
	if len(os.Args) == 4 && os.Args[1] == compose.SandboxCommand {
		if err := compose.ServeSandbox(context.Background(), os.Args[3], os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// TestSandbox checks that an uploaded file is parsed like any other, and cannot read the files of this host.
func TestSandbox(t *testing.T) {
	slow.Skip(t)
	if os.Geteuid() != 0 {
		t.Skip("only root can leave the file system")
	}
	t.Setenv("TMPDIR", t.TempDir())
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	const web = "services:\n  web:\n    image: app:1\n    configs: [c]\nconfigs:\n  c: {content: hello}\n"
	sandbox := compose.Sandbox{Program: program}
	stack, err := sandbox.Load(t.Context(), "name: shop\n"+web, "", compose.Attachments{})
	if err != nil {
		t.Fatal(err)
	}
	if stack.Name != "shop" || stack.Services[0].Spec.Name != "shop_web" || string(stack.Configs[0].Spec.Data) != "hello" ||
		stack.Networks[0].Spec.Name != "shop_default" {
		t.Errorf("%+v", stack)
	}
	if stack, err := sandbox.Load(t.Context(), web, "other", compose.Attachments{}); err != nil || stack.Name != "other" {
		t.Errorf("with a name from outside: %v %v", stack, err)
	}
	stored := compose.Attachments{Variables: map[string]compose.Stored{
		"shop": {Values: map[string]string{"TAG": "2"}}, "blog": {Values: map[string]string{"TAG": "3"}},
	}}
	stack, err = sandbox.Load(t.Context(), "services: {web: {image: 'web:${TAG}'}}", "shop", stored)
	if err != nil || stack.Services[0].Spec.TaskTemplate.ContainerSpec.Image != "web:2" {
		t.Errorf("with stored variables: %+v, %v", stack, err)
	}
	if _, err := sandbox.Load(t.Context(), web, "", compose.Attachments{}); err == nil || !strings.Contains(err.Error(), "name") {
		t.Errorf("without a name: %v", err)
	}
	// Files that came with it. Nothing of them stays on this machine.
	const both = `name: shop
services:
  web: {image: "app:$TAG", env_file: [./conf/web.env, ../all.env], secrets: [s], configs: [c]}
secrets: {s: {file: password}}
configs: {c: {file: ./conf/c}}
`
	files := map[string][]byte{
		".env": []byte("TAG=7\n"), "conf/web.env": []byte("GREETING=hello\n"), "password": []byte("hidden"), "conf/c": []byte("x"),
		"../all.env": []byte("TO=all\n"),
	}
	stack, err = sandbox.Load(t.Context(), both, "", compose.Attachments{Files: files})
	if err != nil {
		t.Fatal(err)
	}
	container := stack.Services[0].Spec.TaskTemplate.ContainerSpec
	if container.Image != "app:7" || !slices.Equal(container.Env, []string{"GREETING=hello", "TO=all"}) ||
		string(stack.Secrets[0].Spec.Data) != "hidden" || string(stack.Configs[0].Spec.Data) != "x" {
		t.Errorf("with other files: %+v %+v", stack, container)
	}
	delete(files, "conf/web.env")
	if _, err := sandbox.Load(t.Context(), both, "", compose.Attachments{Files: files}); err == nil || !strings.Contains(err.Error(), "conf/web.env") {
		t.Errorf("without a file that it needs: %v", err)
	}
	if left, err := filepath.Glob(filepath.Join(os.TempDir(), "skep-compose-*")); err != nil || len(left) > 0 {
		t.Errorf("files stay behind: %v %v", left, err)
	}
	// The sandbox's directory is /, which must not make ./etc the node's /etc.
	for _, mounts := range []string{
		"./etc:/a", ".:/a", "../etc:/a", "~/etc:/a", `"${PWD}/etc:/a"`, "{type: bind, source: etc, target: /a}", "/etc:/b, ./etc:/a",
	} {
		_, err := sandbox.Load(t.Context(), "services: {web: {image: a, volumes: ["+mounts+"]}}", "shop", compose.Attachments{})
		if err == nil || !strings.Contains(err.Error(), "the source of /a is a relative path") {
			t.Errorf("%s: %v", mounts, err)
		}
	}
	const absolute = "services: {web: {image: a, volumes: [/etc/:/a, {type: bind, source: /srv//x/, target: /b}]}}"
	if _, err := sandbox.Load(t.Context(), absolute, "shop", compose.Attachments{}); err != nil {
		t.Errorf("absolute sources: %v", err)
	}
	// Files that are there, and that root can read.
	stack, err = sandbox.Load(t.Context(), "services: {web: {image: a, secrets: [s]}}\nsecrets: {s: {file: /etc/passwd}}", "shop", stored)
	if err != nil || len(stack.Secrets[0].Spec.Data) > 0 || !strings.Contains(stack.Secrets[0].Absent, "no such file") {
		t.Errorf("secret: %+v, %v", stack, err)
	}
	for what, text := range map[string]string{
		"env_file": "services: {web: {image: a, env_file: /etc/passwd}}",
		"config":   "services: {web: {image: a, configs: [s]}}\nconfigs: {s: {file: /etc/passwd}}",
		"include":  "include: [/etc/passwd]\nservices: {web: {image: a}}",
		"extends":  "services: {web: {image: a, extends: {file: /etc/passwd, service: x}}}",
	} {
		if stack, err := sandbox.Load(t.Context(), "name: shop\n"+text, "", compose.Attachments{}); err == nil ||
			!strings.Contains(err.Error(), "was not uploaded with the compose file") {
			t.Errorf("%s: %+v, %v", what, stack, err)
		}
	}
}
