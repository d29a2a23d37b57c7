package compat

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// plugged returns a docker client configuration with plugins. Compose rejects builds of buildx without a version, so
// the wrappers report one.
func plugged(t *testing.T, plugins ...string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "cli-plugins"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, plugin := range plugins {
		text := fmt.Sprintf("#!/bin/sh\n[ \"$1\" = docker-cli-plugin-metadata ] && exec echo '%s'\nexec %s \"$@\"\n",
			`{"SchemaVersion":"0.1.0","Vendor":"Docker Inc.","Version":"v0.34.1"}`, plugin)
		if err := os.WriteFile(filepath.Join(dir, "cli-plugins", filepath.Base(plugin)), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// sshKey writes a new private key and returns its file.
func sshKey(t *testing.T) string {
	t.Helper()
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	data, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: data}), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// testBuildx builds with Docker's plugin. The result is immediately available on the node, or pushed to a registry
// that requires a login.
func testBuildx(t *testing.T, s *harness.Swarm, program string) {
	if _, err := os.Stat("../../bin/skep-buildkit"); err != nil {
		t.Skip("bin/skep-buildkit is not built: make e2e builds it")
	}
	plugins := []string{program}
	if compose, err := harness.Try(t, time.Minute, "sh", "-c", "command -v docker-compose"); err == nil {
		plugins = append(plugins, strings.TrimSpace(compose))
	}
	config := plugged(t, plugins...)
	docker := func(args ...string) string {
		t.Helper()
		return strings.TrimSpace(harness.Run(t, "env",
			append([]string{"DOCKER_CONFIG=" + config, "DOCKER_HOST=unix://" + s.Node(t, "m1").Socket, "docker"}, args...)...))
	}
	if out := docker("buildx", "ls"); !strings.Contains(out, "default*") || !strings.Contains(out, "running") {
		t.Errorf("buildx ls: %s", out)
	}
	dir := harness.BuildContext(t, `FROM `+testimage.V1+` AS work
RUN --mount=type=secret,id=pw cat /run/secrets/pw > /made
RUN --mount=type=ssh test -S "$SSH_AUTH_SOCK"
RUN --mount=type=cache,target=/cache touch /cache/kept
FROM `+testimage.V1+`
COPY --from=work /made /made
ENTRYPOINT ["cat", "/made"]
`)
	secret := filepath.Join(t.TempDir(), "pw")
	if err := os.WriteFile(secret, []byte("honey"), 0o600); err != nil {
		t.Fatal(err)
	}
	build := []string{"build", "--quiet", "--secret", "id=pw,src=" + secret, "--ssh", "default=" + sshKey(t)}
	for _, way := range [][]string{{"--tag", "by-build"}, {"--load", "--tag", "by-load"}, nil} {
		id := docker(append(append(build, way...), dir)...)
		if out := docker("run", "--rm", id); out != "honey" {
			t.Errorf("build %s produced %s, which prints %q", way, id, out)
		}
		if way != nil {
			if out := docker("run", "--rm", way[len(way)-1]); out != "honey" {
				t.Errorf("build %s: %q", way, out)
			}
		}
	}

	registry := harness.NodeRegistry(t, s, "m1")
	docker("login", "-u", "bee", "-p", "honey", registry)
	docker(append(build, "--push", "--tag", registry+"/hive/pushed", dir)...)
	if out := docker("run", "--rm", "--pull", "always", registry+"/hive/pushed"); !strings.HasSuffix(out, "honey") {
		t.Errorf("pushed by a build: %q", out)
	}

	file := filepath.Join(dir, "bake.json")
	if err := os.WriteFile(file, []byte(`{"target": {
		"default": {"contexts": {"base": "target:base"}, "dockerfile-inline": "FROM base\nENTRYPOINT [\"cat\", \"/name\"]\n", "tags": ["baked"]},
		"base": {"dockerfile-inline": "FROM `+testimage.V1+`\nRUN echo baked > /name\n"}}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	docker("buildx", "bake", "--file", file)
	if out := docker("run", "--rm", "baked"); out != "baked" {
		t.Errorf("bake: %q", out)
	}
	if out := docker("buildx", "du"); !strings.Contains(out, "Total:") {
		t.Errorf("buildx du: %s", out)
	}
	if len(plugins) == 1 {
		return
	}
	if err := os.WriteFile(filepath.Join(dir, "compose.yaml"),
		[]byte("services: {web: {build: {dockerfile_inline: \"FROM "+testimage.V1+"\\nENTRYPOINT echo composed\\n\"}, image: composed}}\n"),
		0o600); err != nil {
		t.Fatal(err)
	}
	docker("compose", "--project-directory", dir, "build")
	if out := docker("run", "--rm", "composed"); out != "composed" {
		t.Errorf("compose build: %q", out)
	}
}
