package git

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestBuildCredentials builds from a private base image and with secrets, and then searches for their values.
func TestBuildCredentials(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	const stored, committed = "marker-of-the-variable", "marker-of-the-file"
	f := emptyForge(t, 1)
	url, credentials := f.ServeHTTPS(t)
	registry := harness.NodeRegistry(t, f.Swarm, "m1")
	login := "echo honey | skep registry login " + registry + " -u bee --password-stdin --stack "
	dockerfile := "FROM " + registry + "/hive/app:1\n" +
		"RUN --mount=type=secret,id=npm,env=NPM --mount=type=secret,id=key echo $NPM $(cat /run/secrets/key) | tee /dev/stderr | sha256sum >/sum"
	f.Push(t, "Start", "compose.yaml", "services: {web: {image: IMAGE, "+sleeper+"}}")
	f.Sh(t, login+"bank; skep allow builds --stack shop; skep git add shop "+url+credentials)
	f.Push(t, "Build", "Dockerfile", dockerfile+"; false", "license.txt", committed, "compose.yaml", `
services: {web: {build: {context: ., secrets: [npm, {source: license, target: key}]}, `+sleeper+`}}
secrets: {npm: {environment: NPM_TOKEN}, license: {file: license.txt}}`)

	seen := f.WantFailure(t, "skep git sync shop", "skep env set shop NPM_TOKEN=VALUE")
	f.Sh(t, "skep env set shop NPM_TOKEN="+stored)
	seen += f.WantFailure(t, "skep git sync shop", "skep registry login") // that of another stack does not count
	f.Sh(t, login+"shop")
	seen += f.WantFailure(t, "skep git sync shop", "non-zero code") + f.Want(t, "skep --json git ls shop", "*** ***")
	f.Push(t, "Fix the build", "Dockerfile", dockerfile)
	seen += f.Want(t, "skep git sync shop; skep exec shop_web cat /sum", fmt.Sprintf("%x", sha256.Sum256([]byte(stored+" "+committed+"\n"))))
	if out := f.Sh(t, "docker secret ls"); strings.Contains(out, "shop_") {
		t.Error("the swarm stores a build secret")
	}

	seen += f.DaemonLog(t, "m1") + f.Sh(t, `skep logs skep-git_shop; skep status; docker service inspect shop_web skep-git_shop
		find "$(docker info --format '{{.DockerRootDir}}')" -maxdepth 2 -type f \( -name '*.log' -o -path '*audit*' \) -print -exec cat {} +`)
	seen += f.Sh(t, "cd "+t.TempDir()+"; docker save shop-web | tar x; zcat -f blobs/sha256/* >all; grep -aoE 'marker-of[a-z-]*|honey' all || true")
	for _, value := range []string{stored, committed, "honey", "bee:honey"} {
		if strings.Contains(seen, value) || strings.Contains(seen, base64.StdEncoding.EncodeToString([]byte(value))) {
			t.Errorf("%s is in a log, a status or the image", value)
		}
	}
}
