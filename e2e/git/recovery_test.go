package git

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// database is a service of a compose file, by its key and its image or build.
const database = `
  %s:
    %s
    entrypoint: [sleep, "9999"]
    volumes: ["data:/data"]
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: 1s}}
`

// TestRenameWithoutPrune renames a database and its image. It follows both ways out, as CI and from git.
func TestRenameWithoutPrune(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	f := emptyForge(t, 1)
	url, credentials := f.ServeHTTPS(t)
	file := func(keys ...string) string {
		text := "volumes: {data: {}}\nservices:"
		for _, key := range keys {
			f.Sh(t, "docker tag "+testimage.V1+" "+testimage.V1+"-"+key)
			text += fmt.Sprintf(database, key, "image: IMAGE-"+key)
		}
		return text
	}
	const refusal, writers = "would write to shop_data beside service shop_db", "echo writers: $(docker ps -q -f volume=shop_data | wc -l)"
	add := "skep git add shop --every 24h " + url + credentials
	f.Push(t, "First", "compose.yaml", file("db"))
	f.Sh(t, add+"; skep exec shop_db touch /data/orders")

	f.Push(t, "Rename", "compose.yaml", file("pg"))
	f.WantFailure(t, "skep git sync shop", refusal, "`skep git add` command with --prune")
	ci := f.asUser(t, "ci", "--role operator --stack shop")
	f.Want(t, ci+"if skep deploy --name shop --override-git --resolve-image never; then exit 1; fi",
		refusal, "put both services into the files")
	f.Want(t, writers, "writers: 1")
	f.Want(t, add+" --prune; skep exec shop_pg ls /data; "+writers, "volume shop_data stays on node m1", "orders", "writers: 1")

	f.Write(t, "compose.yaml", file("pg", "tool"))
	f.Want(t, ci+"skep deploy --name shop --override-git --resolve-image never --wait; "+writers, "writers: 2")

	f.Push(t, "Another volume", "compose.yaml", strings.ReplaceAll(file("pg"), "data:", "fresh:"))
	f.WantFailure(t, "skep git sync shop", "service shop_pg no longer mounts volume shop_data", "is held")
}

// backedUpShop has a database from a loaded image, and a service that is built from the repository.
const backedUpShop = `
x-common: &common
  entrypoint: [sleep, "9999"]
  stop_signal: SIGKILL
  deploy: {labels: {skep.backup: "@yearly"}, update_config: {monitor: 1s}}
services:
  db: {<<: *common, image: IMAGE, secrets: [password], volumes: ["data:/data"]}
  web: {<<: *common, build: ., volumes: ["uploads:/data"]}
secrets:
  password: {environment: PASSWORD}
volumes: {data: {}, uploads: {}}
`

// TestRecoveryOfGitStack loses a swarm twice, and runs the commands of the manual for each way to recover it.
func TestRecoveryOfGitStack(t *testing.T) {
	harness.SkipUnlessFull(t)
	if _, err := exec.LookPath("restic"); err != nil {
		t.Skip("needs restic")
	}
	t.Parallel()
	const page = "docs/use/volume-backups.md"
	const read = "echo $(skep exec shop_db cat /data/file /run/secrets/password) $(skep exec shop_web cat /data/file)"
	f, location := emptyForge(t, 1), t.TempDir()
	url := f.serveSSH(t)
	f.Replacer = strings.NewReplacer("/mnt/backups", location, "images.tar", harness.Images(t), "git@github.com:acme/shop.git", url+" --yes")
	f.Push(t, "First", "compose.yaml", backedUpShop, "Dockerfile", "FROM IMAGE\n")
	f.WantFailure(t, "skep backup now", "no backup was made")
	f.Sh(t, "skep volume target add offsite "+location+" --swarm -o recovery.key; skep allow builds --stack shop; "+
		"skep env set shop PASSWORD=first; skep git add shop --yes "+url)
	f.authorize(t, f.await(t, "m1", "shop", "refuses the deploy key").GetPublicKey())
	if out := f.Sh(t, "skep git sync shop"); strings.Contains(out, "warning: building") {
		t.Error("the progress of a build is reported as a warning")
	}
	f.Sh(t, "skep exec shop_db sh -c 'echo rows >/data/file'; skep exec shop_web sh -c 'echo files >/data/file'")
	ci := f.asUser(t, "ci", "--role operator --stack shop")
	f.Want(t, "skep env set shop PASSWORD=second; skep git sync shop; skep backup now", "on target offsite")
	f.Sh(t, "skep env set shop PASSWORD=third; skep git sync shop; skep volume backup shop_db; skep volume backup shop_web")

	f.loseSwarm(t)
	restore := f.Commands(t, page, "Recovering from the swarm's backup") + " --yes"
	f.WantFailure(t, "skep load images.tar; "+restore, "there is no backup of its image")
	f.Want(t, "skep git sync --force shop; "+restore, "some data is newer than the state")
	f.Want(t, read+"; "+ci+"skep whoami", "rows second files", "ci")
	f.Want(t, "printf third | skep secret rotate shop_password; skep env set shop PASSWORD=third; skep git sync shop; "+read, "rows third files")
	f.WantProblem(t, "m1", time.Minute)

	f.loseSwarm(t)
	f.Want(t, "docker swarm init --advertise-addr "+f.Node(t, "m1").Addr+"; export PASSWORD=third\n"+
		f.Commands(t, page, "Recovering on a new swarm"), "Add this deploy key")
	f.authorize(t, f.await(t, "m1", "shop", "refuses the deploy key").GetPublicKey())
	f.Want(t, "skep git sync shop; "+read, "rows third files")
	f.Want(t, f.asOwnerOf(t, f.Dir+"/ci.dockercontext")+"skep ls", "shop_db")
	f.WantProblem(t, "m1", time.Minute)
}

// loseSwarm leaves the only node without a swarm, volumes and built images.
func (f *forge) loseSwarm(t *testing.T) {
	t.Helper()
	f.Sh(t, `skep nodes leave --force --yes
		timeout 60 sh -c 'while docker ps -aq | grep -q .; do sleep 0.2; done'
		docker volume rm --force shop_data shop_uploads
		docker rmi --force $(docker images -q shop-web | sort -u)`)
}
