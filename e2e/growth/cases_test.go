package growth

import (
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// functions are available in all scripts.
const functions = `
# ui PAGE requests a page of the web UI.
ui() { curl -fsS --compressed --unix-socket "$SOCKET" "http://skep/skep/v1/ui/$1"; }
# service NAME [KEYS [DEPLOY_KEYS]] adds a service to compose.yaml. A new V releases it.
service() {
	[ -e compose.yaml ] || echo 'services:' >compose.yaml
	echo "  $1: {image: $IMAGE, pull_policy: never, environment: {V: '\${V:-1}'}, ${2:+$2,}
    deploy: {update_config: {monitor: 1s, parallelism: 5}, ${3:-}}}" >>compose.yaml
}
# files DIRECTORY writes N files of 2.7 kB of random text, 100 in each directory.
files() {
	for i in $(seq $((N / 100))); do
		mkdir -p "$1/$((i % 10))/$i"
		head -c 200000 /dev/urandom | base64 | split -b 2702 - "$1/$((i % 10))/$i/"
	done
}
# built writes a project whose image has N files.
built() {
	files src
	printf 'FROM %s\nCOPY src /src\n' "$IMAGE" >Dockerfile
	echo 'services: {web: {build: ., deploy: {update_config: {monitor: 1s}}}}' >compose.yaml
}
push() { git add -A; git commit -qm change; git push -q; }
target() { mkdir "$OUT/nas"; skep volume target add nas "$OUT/nas" -o "$OUT/key" --all; }
task() { docker ps --quiet --filter name=shop_web; }
`

// oneVolume deploys a service with a volume.
const oneVolume = `service web 'volumes: ["data:/data"]'; echo 'volumes: {data: {}}' >>compose.yaml; skep deploy; `

// backupSteps are those of the stack shop, which has data.
var backupSteps = []step{
	{script: "skep volume backup shop", before: "target"},
	{script: "skep volume backup shop", name: "the same, unchanged"},
	{script: "skep volume backups shop"},
	query("skep volume ls"),
	query("ui volumes"),
	{script: "skep deploy --name staging --data-from shop"},
	{script: "skep rm staging --purge --yes"},
	{script: "skep volume restore shop --yes"},
	{script: "skep volume revert shop --yes"},
}

var cases = []benchCase{
	{name: "copied-files", size: 2000, setup: oneVolume + "files src; mkdir untarred", steps: []step{
		{script: "tar -c src | tar -x -C untarred", name: "tar -c | tar -x, for comparison"},
		{script: "skep cp src shop_web:/tmp/a", name: "skep cp to a task"},
		{script: "skep cp shop_web:/tmp/a a", name: "skep cp from a task"},
		{script: "skep cp src shop_web:/data/b", name: "skep cp to a volume"},
		{script: "skep cp shop_web:/data/b b", name: "skep cp from a volume"},
		{script: "docker cp src $(task):/tmp/c", name: "docker cp to a container"},
		{script: "docker cp $(task):/tmp/c c", name: "docker cp from a container"},
		{script: "docker export $(task)", name: "docker export"},
		{script: "docker diff $(task)", name: "docker diff"},
	}},
	{name: "built-files", size: 2000, setup: "built; echo FROM $IMAGE | docker build -", steps: []step{
		{script: "skep deploy", name: "skep deploy, first build"},
		{script: "skep deploy", name: "the same, unchanged"},
		{script: "skep deploy", name: "the same, one file changed", before: "echo 1 >src/changed"},
		{script: "docker build .", name: "docker build, one file changed", before: "echo 2 >src/changed"},
	}},
	{name: "committed-files", size: 1000, prepare: serveGit, setup: "built; push; skep allow builds --stack shop", steps: []step{
		{script: "skep git add shop --yes $REPOSITORY; skep git sync shop", name: "skep git add"},
		{script: "skep git sync shop", name: "skep git sync, unchanged"},
		{script: "echo 1 >src/changed; push; skep git sync shop", name: "git push of one file, and its deployment"},
	}},
	{name: "backed-up-files", size: 2000, setup: oneVolume + "files src; skep cp src shop_web:/data", steps: backupSteps},
	{name: "volumes", size: 1, steps: backupSteps, setup: `
		for i in $(seq $N); do service s$i "volumes: ['v$i:/data']"; done
		echo "volumes: {$(seq -f 'v%g: {},' -s ' ' $N)}" >>compose.yaml
		skep deploy
		for i in $(seq $N); do skep cp compose.yaml shop_s$i:/data; done`},
	{name: "services", size: 5, setup: `
		skep https enable
		for i in $(seq $N); do service s$i 'command: serve' "labels: {skep.https: s$i.test=80}"; done`, steps: []step{
		{script: "skep deploy"},
		{script: "skep deploy", name: "the same, unchanged"},
		query("V=2 skep deploy --plan"),
		{script: "V=2 skep deploy", name: "a release of all"},
		{script: "skep rollback shop"},
		{script: "skep maintenance on shop; skep maintenance off shop", name: "skep maintenance on and off"},
		query("skep status"),
		query("skep ps shop"),
		query("skep history shop"),
		query("skep logs shop"),
		query("skep https ls"),
		{script: "skep top"},
		{script: "skep net check"},
		query("docker stack ps shop"),
		query("docker service ls"),
		query("docker ps"),
		query("docker system df"),
		query("ui overview"),
		query("ui stack?name=shop"),
		query("ui routes"),
		query("ui node?name=m1"),
		{script: "skep rm shop --purge --yes"},
	}},
	{name: "pushed-services", size: 3, prepare: serveGit, setup: `
		for i in $(seq $N); do service s$i; done
		push; skep git add shop --yes $REPOSITORY; skep git sync shop`, steps: []step{
		{script: "sed -i 's/V:-1/V:-2/' compose.yaml; push; skep git sync shop", name: "git push, and the release of all"},
		query("skep git ls shop"),
	}},
	{name: "dependencies", size: 2, setup: `service s1; for i in $(seq 2 $N); do service s$i "depends_on: [s$((i - 1))]"; done`, steps: []step{
		{script: "skep deploy", name: "skep deploy of a chain"},
		{script: "V=2 skep deploy", name: "a release of all"},
	}},
	{name: "replicas", size: 5, setup: `service web 'command: serve, ports: ["8080:80"]' "replicas: $N"`, steps: []step{
		{script: "skep deploy"},
		{script: "skep restart shop_web"},
		{script: "skep exec --image $IMAGE shop_web true"},
		query("skep explain shop_web"),
		query("docker service ps shop_web"),
		query("ui service?name=shop_web"),
		{script: "skep scale shop_web=0"},
	}},
	{name: "replicas-for-a-week", size: 10, prepare: writeHistory, steps: []step{
		query("skep top --since 12h"),
		query("skep top --since 7d"),
		query("ui 'load?since=7d'"),
	}},
	{name: "log-lines", size: 30_000, setup: `
		service web; skep https enable; skep deploy
		seq -f 'request %032.0f took 12 ms' $N | skep exec -i shop_web sh -c 'cat >/proc/1/fd/1'`, steps: []step{
		{script: "skep logs shop"},
		query("skep logs --tail 10 shop"),
		query("skep logs --grep '0777 took' shop"),
		query("skep logs --request $(printf %032d 777) shop"),
		{script: "docker logs $(task)", name: "docker logs"},
		{script: "docker service logs shop_web"},
		{script: "ui 'lines?of=shop'"},
	}},
	{name: "changes", size: 20, setup: "service web; skep deploy", steps: []step{
		{script: "for i in $(seq $N); do docker service update --detach --label-add n=$i shop_web; done", name: "docker service update, each"},
		query("skep audit ls shop --since 1h"),
		{script: "skep audit verify --data-root $(dirname $SOCKET)/data", name: "skep audit verify"},
		query("skep events shop"),
		query("skep history shop_web"),
		query("ui changes"),
		query("ui events"),
	}},
	{name: "variables", size: 50, setup: `service web 'env_file: .env'; seq -f 'NAME%g=value' $N >$OUT/env; touch .env`, steps: []step{
		{script: "skep env set shop --env-file $OUT/env"},
		{script: "skep deploy"},
		query("skep env ls shop"),
		query("ui stack?name=shop"),
	}},
	{name: "secrets", size: 10, setup: `
		service web "secrets: [$(seq -f s%g -s , $N)]"; echo 'secrets:' >>compose.yaml
		for i in $(seq $N); do echo "value $i" >s$i; echo "  s$i: {file: s$i}" >>compose.yaml; done`, steps: []step{
		{script: "skep deploy"},
		{script: "skep deploy", name: "the same, with new values", before: "sed -i s/value/new/ s[0-9]*"},
		query("skep secret ls"),
		query("ui secrets"),
		{script: "skep rm shop --purge --yes"},
	}},
	{name: "megabytes", size: 20, setup: oneVolume + "head -c ${N}MB /dev/urandom >file", steps: []step{
		{script: "skep cp file shop_web:/data"},
		{script: "skep cp shop_web:/data/file copy"},
		{script: "skep exec shop_web cat /data/file"},
		{script: "skep exec --image $IMAGE shop_web cat /proc/1/root/data/file"},
		{script: "skep run --no-entrypoint shop_web -- cat /data/file"},
	}},
}

// serveGit makes the directory the clone of a repository, whose URL and credentials are in REPOSITORY.
func serveGit(t *testing.T, r *rig) {
	t.Helper()
	url, flags := harness.NewForge(t, r.Example, r.host).ServeHTTPS(t)
	r.env = append(r.env, "REPOSITORY="+url+flags)
}

func writeHistory(t *testing.T, r *rig) {
	t.Helper()
	r.WriteUsageHistory(t, "m1", r.size)
}
