package compat

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const tofu = "../../bin/opentofu/bin/tofu"

// tofuConfiguration replaces its secret and its config as the provider documents: it creates the new one, updates the service,
// and removes the old one. conda-forge installs the provider under this source.
const tofuConfiguration = `
terraform {
  required_providers {
    docker = { source = "registry.terraform.io/hashicorp/docker" }
  }
}

variable "release" { type = string }

resource "docker_network" "back" {
  name   = "tofu_back"
  driver = "overlay"
}

resource "docker_volume" "data" { name = "tofu_data" }

resource "docker_secret" "key" {
  name = "tofu_key_${var.release}"
  data = base64encode("key ${var.release}.")
  lifecycle { create_before_destroy = true }
}

resource "docker_config" "settings" {
  name = "tofu_settings_${var.release}"
  data = base64encode("settings ${var.release}.")
  lifecycle { create_before_destroy = true }
}

resource "docker_service" "web" {
  name = "tofu_web"
  task_spec {
    container_spec {
      image = "IMAGE"
      args  = ["serve", ":80"]
      secrets {
        secret_id   = docker_secret.key.id
        secret_name = docker_secret.key.name
        file_name   = "/run/secrets/key"
      }
      configs {
        config_id   = docker_config.settings.id
        config_name = docker_config.settings.name
        file_name   = "/settings"
      }
    }
    networks_advanced { id = docker_network.back.id }
  }
}
`

func testOpenTofu(t *testing.T, s *harness.Swarm, program string) {
	// The swarm adds the digest to an image that no registry has, which the provider would plan to remove again.
	s.Docker(t, "m1", "service", "create", "--detach", "--no-resolve-image", "--name", "pinned", "--replicas", "0", testimage.V1)
	image := strings.TrimSpace(s.Docker(t, "m1", "service", "inspect", "--format", "{{.Spec.TaskTemplate.ContainerSpec.Image}}", "pinned"))
	s.Docker(t, "m1", "service", "rm", "pinned")
	dir := t.TempDir()
	plugins, err := filepath.Abs(filepath.Join(filepath.Dir(program), "../plugins"))
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "main.tf"), []byte(strings.Replace(tofuConfiguration, "IMAGE", image, 1)), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	run := func(args ...string) { // without a network, so that it asks no registry
		runClient(t, s, "unshare", append([]string{"--net", program, "-chdir=" + dir}, args...)...)
	}
	run("init", "-no-color", "-plugin-dir="+plugins)
	for _, release := range []string{"1", "2"} {
		run("apply", "-no-color", "-auto-approve", "-var=release="+release)
		harness.Eventually(t, time.Minute, "the task has the files of release "+release, func() error {
			out, err := s.Skep(t, "m1", "exec", "tofu_web", "cat", "/run/secrets/key", "/settings")
			if err != nil || strings.TrimSpace(out) != "key "+release+".settings "+release+"." {
				return harness.Unexpected(out, err)
			}
			return nil
		})
		run("plan", "-no-color", "-detailed-exitcode", "-var=release="+release)
	}
	run("destroy", "-no-color", "-auto-approve", "-var=release=2")
	for _, kind := range []string{"service", "secret", "config", "network", "volume"} {
		if out := s.Docker(t, "m1", kind, "ls", "-q", "--filter", "name=tofu_"); strings.TrimSpace(out) != "" {
			t.Errorf("a %s is left: %s", kind, out)
		}
	}
}
