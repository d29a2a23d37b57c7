package storage

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const wikiProject = `
services:
  db:
    image: skep.example/mariadb:10.11
    restart: unless-stopped
    environment: {MARIADB_ROOT_PASSWORD: secret, MARIADB_DATABASE: wiki}
    volumes: ["./data:/var/lib/mysql", "./wiki.cnf:/etc/mysql/my.cnf:ro"]
    healthcheck: {test: [CMD, mariadb, -psecret, wiki, -e, "SELECT 1"], interval: 2s, retries: 60}
  proxy: {image: "` + testimage.V1 + `", command: [pause], restart: unless-stopped, network_mode: host}
`

// TestLostServerWithSite recovers examples/webapp and an imported project with MariaDB from S3, with one command on a laptop.
func TestLostServerWithSite(t *testing.T) {
	harness.SkipUnlessFull(t)
	needPrograms(t, "restic", "weed", "docker-compose")
	w := harness.NewSwarm(t, 1, 0).NewWebApp(t)
	s, engine, wiki := lostSwarm{w.Example}, w.AddDocker(t, "d1"), t.TempDir()
	bucket := "s3:" + harness.ServeS3(t, w.Visitor.NetNS, w.Visitor.Addr.String()) + "/backups"
	laptop := s.laptop(t, w.Visitor)
	const sql = "skep exec wiki_db mariadb -psecret -N wiki -e "

	w.Follow(t, "Deploying")
	images := strings.TrimSpace(harness.Run(t, "../../tools/wordpress-images.sh"))
	s.Sh(t, fmt.Sprintf(`cd %s; cat >compose.yaml <<'END'%sEND
		printf '[mariadbd]\nskip-name-resolve\nmax_connections=77\ninnodb_log_file_size=8M\n' >wiki.cnf
		export DOCKER_HOST=unix://%s; docker load -qi %s/images.tar; docker load -qi %s
		docker-compose -p wiki up --detach --wait
		skep import $DOCKER_HOST --project wiki --stop-source --start --yes`, wiki, wikiProject, engine.Node.Socket, images, harness.Images(t)))
	s.Sh(t, sql+"'CREATE TABLE pages (n int PRIMARY KEY)'")
	s.Sh(t, fmt.Sprintf("printf %q | skep secret create s3_keys; skep volume target add offsite %s --secret s3_keys -o recovery.key --all",
		s3Keys, bucket))

	client, confirmed, stop := w.Client(t), make(chan int, 100_000), make(chan struct{})
	go func() {
		defer close(confirmed)
		for n := 1; ; n++ {
			_, err := harness.Body(client.Post("https://webapp.localhost/uploads", "text/plain", strings.NewReader(fmt.Sprint("upload ", n))))
			if err == nil {
				_, err = s.Skep(t, "m1", "exec", "wiki_db", "mariadb", "-psecret", "wiki", "-e", fmt.Sprintf("INSERT INTO pages VALUES (%d)", n))
			}
			for ; err != nil && strings.Contains(err.Error(), "paused"); time.Sleep(200 * time.Millisecond) {
				_, err = s.Skep(t, "m1", "exec", "wiki_db", "mariadb", "-psecret", "wiki", "-e", fmt.Sprintf("REPLACE INTO pages VALUES (%d)", n))
			}
			if err != nil {
				t.Errorf("write %d: %v", n, err)
				return
			}
			select {
			case confirmed <- n:
			default:
			}
			select {
			case <-stop:
				return
			case <-time.After(200 * time.Millisecond):
			}
		}
	}()
	for deadline := time.Now().Add(time.Minute); len(confirmed) < 10 && time.Now().Before(deadline); {
		time.Sleep(200 * time.Millisecond)
	}
	before := len(confirmed)
	out, err := s.Try(t, "skep backup now --all")
	close(stop)
	var written int
	for written = range confirmed {
	}
	if t.Logf("%d writes before the backup, and %d at its end", before, written); err != nil || before < 10 || written == before {
		t.Fatal(harness.Unexpected(out, err))
	}

	s.lose(t, []string{"m1"}, func() { harness.Run(t, "rm", "-r", wiki) })
	s.Sh(t, "docker swarm init --advertise-addr "+s.Node(t, "m1").Addr)
	restore := fmt.Sprintf("%sexport %s; skep backup restore --from %s -i recovery.key --alone", laptop, strings.ReplaceAll(s3Keys, "\n", " "), bucket)
	s.want(t, restore+" --plan", `^volume webapp_db15 +webapp_db +m1 +\w{8}`, wiki+`/wiki.cnf +wiki_db .* free`, `^image webapp-web\S* .* \w{8} `,
		"may be alive")
	s.want(t, restore+" --yes", `^webapp_web +running`, `^wiki_db +running`, `^wiki_proxy +running`, "DNS records")

	client = w.Client(t)
	w.WantPage(t, "https://webapp.localhost/", `"uploads"`)
	for n := 1; n <= before; n++ {
		if got, err := harness.Body(client.Get(fmt.Sprint("https://webapp.localhost/uploads/", n))); got != fmt.Sprint("upload ", n) {
			t.Errorf("upload %d is %q: %v", n, got, err)
		}
	}
	s.want(t, fmt.Sprintf("skep exec webapp_db psql -U postgres app -Atc 'SELECT count(*) FROM uploads WHERE id <= %d'", before), fmt.Sprintf("^%d$", before))
	s.want(t, fmt.Sprintf("%s'SELECT count(*), @@max_connections FROM pages WHERE n <= %d'", sql, before), fmt.Sprintf(`^%d\s+77$`, before))
	s.Sh(t, "skep backup now --all")
}

// witness records each start of its task, and whether its data was complete then.
const witness = `sh -c 'if [ -e /log/armed ]; then (cd /data && md5sum -c sums) >/dev/null && echo whole || echo partial; fi >>/log/starts; exec sleep 100000'`

// TestLostServerInterrupted kills the command and the server at each stage of a recovery that begins on too small a disk.
func TestLostServerInterrupted(t *testing.T) {
	s := newLostSwarm(t, 0)
	s.LoadImages(t)
	s.Sh(t, `mkdir target log; cat >compose.yaml <<END
x-s: &s
  image: `+testimage.V1+`
  entrypoint: `+strconv.Quote(witness)+`
  stop_signal: SIGKILL
  deploy: {labels: {skep.backup.exclude: /log}}
services:
  db: {<<: *s, volumes: ["db:/data", "$PWD/log:/log"]}
  files: {<<: *s, volumes: ["$PWD/files:/data", "$PWD/log:/log"]}
volumes: {db: }
END
		mkdir files; COMPOSE_PROJECT_NAME=app skep deploy --wait
		for service in db files; do
			skep exec app_$service sh -c 'cd /data; for n in 1 2 3 4 5 6; do head -c 20000000 /dev/urandom >$n; done; md5sum ? >sums'
		done
		skep volume target add nas $PWD/target -o key --all; skep backup now --all; touch log/armed`)
	dataRoot := filepath.Join(s.Node(t, "m1").Dir, "data")
	const listTarget = "find target -type f -path '*/snapshots/*' -o -type f -path '*/data/*' | sort"
	s.lose(t, []string{"m1"}, func() {
		s.Sh(t, "rm -r files; "+listTarget+" >before")
		if err := os.Mkdir(dataRoot+"/volumes", 0o700); err != nil {
			t.Fatal(err)
		}
		if err := syscall.Mount("disk", dataRoot+"/volumes", "tmpfs", 0, "size=100m"); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = syscall.Unmount(dataRoot+"/volumes", syscall.MNT_DETACH) })
	})
	restore := "skep backup restore --from $PWD/target -i key --alone --yes --advertise-addr " + s.Node(t, "m1").Addr
	// interrupt kills the command, and the daemon too, once a condition holds.
	interrupt := func(condition string) {
		t.Helper()
		s.Sh(t, fmt.Sprintf(`%s >out 2>&1 & command=$!
			until %s; do kill -0 $command || { cat out; exit 1; }; sleep 0.02; done
			kill -KILL $command %d; sleep 1; cat out`, restore, condition, s.Node(t, "m1").PID))
		s.Dev(t, "start", "m1")
		s.Refresh(t)
	}
	interrupt("sleep 0.5")
	interrupt("grep -q 'restoring image' out")
	s.eventually(t, "skep nodes")
	s.eventually(t, "{ skep status || true; } >out; grep 'The recovery has yet to restore it' out && ! grep -E 'skep volume (re|assign)' out")
	s.wantFailure(t, "skep volume assign app_db m1", "has yet to restore")
	s.wantFailure(t, restore, `^app_db +waiting .* free`, "incomplete")
	s.Sh(t, "test ! -s log/starts; mount -o remount,size=1g "+dataRoot+"/volumes")
	interrupt("test -n \"$(find " + dataRoot + "/volumes -type f -size +1M)\"")
	s.eventually(t, "skep nodes")
	interrupt("test -n \"$(find files -type f -size +1M 2>/dev/null)\"")
	s.eventually(t, "skep nodes")

	s.wantFailure(t, restore, `^app_db +waiting .*no backup of \S+/log.*skep backup skip app_db`)
	s.Sh(t, "test ! -s log/starts; skep backup skip app_db --yes")
	s.want(t, restore, `^app_db +running`, `^app_files +running`)
	s.want(t, "skep exec app_db touch /data/new; "+restore+"; skep exec app_db ls /data/new", "continuing", "^/data/new")
	s.want(t, "sort log/starts | uniq -c", `\A *2 whole\s*\z`)
	s.Sh(t, listTarget+" >after; ! comm -23 before after | grep .")
}

// TestLostServers recovers three nodes with constraints, of which one returns late, and data without a backup of its files.
func TestLostServers(t *testing.T) {
	s := newLostSwarm(t, 2)
	s.LoadImages(t)
	s.Sh(t, `mkdir target; skep nodes set w2 --label-add disk=ssd; skep nodes set m1 --label-add edge=yes; cat >compose.yaml <<END
x-s: &s {image: "`+testimage.V1+`", command: [serve]}
services:
  db: {<<: *s, volumes: ["db:/data"], deploy: {placement: {constraints: [node.labels.disk==ssd]}}}
  queue: {<<: *s, volumes: ["queue:/data", "tmp:/tmp"], deploy: {placement: {constraints: [node.hostname==w1]}, labels: {skep.backup.exclude: /tmp}}}
  web: {<<: *s, volumes: ["web:/data"], deploy: {placement: {constraints: [node.labels.edge==yes]}, labels: {skep.backup: "0 3 * * *"}}}
  init: {<<: *s, entrypoint: [sh, -c, "true"], restart: on-failure, volumes: ["web:/data"]}
  cache: {<<: *s, volumes: ["cache:/data"], deploy: {labels: {skep.backup: "off"}}}
  dumped: {<<: *s, volumes: ["dumped:/data"], deploy: {labels: {skep.backup.dump: cat /data/name, skep.backup.exclude: /data}}}
volumes: {db: , queue: , tmp: , web: , cache: , dumped: }
END
		skep volume target add nas $PWD/target -o key --all; COMPOSE_PROJECT_NAME=app skep deploy --wait
		for service in db queue web cache dumped; do skep exec app_$service sh -c "echo $service >/data/name"; done
		skep backup now --all`)
	restore := "skep backup restore --from $PWD/target -i key --alone --yes --advertise-addr " + s.Node(t, "m1").Addr
	s.wantFailure(t, restore, "is not being recovered from this target")
	s.lose(t, []string{"m1", "w1", "w2"}, nil)
	join := func(node string) string {
		return fmt.Sprintf("docker -H unix://%s swarm join --token $(docker swarm join-token -q worker) %s:2377; ", s.Node(t, node).Socket, s.Node(t, "m1").Addr)
	}
	s.wantFailure(t, "skep backup keygen | grep ^AGE >other; "+restore+" -i other", "another recovery key")
	s.wantFailure(t, restore+" --swarm nothing", "no state of swarm")
	s.wantFailure(t, restore, `^app_web +running`, `^app_init +idle`, `^app_db +waiting .*constraint`, `^app_queue +waiting`, "`skep nodes set w2 --label-add disk=ssd`",
		"^app_cache +waiting .*`skep backup skip app_cache`", "^app_dumped +waiting .*`skep volume dump app_dumped.1 --from nas --backup")
	s.Sh(t, "skep exec app_web sh -c 'echo later >>/data/name'")
	s.wantFailure(t, join("w1")+restore, "^app_queue +waiting .*no backup of volume app_tmp")
	s.Sh(t, "skep backup skip app_queue --yes; skep backup skip app_dumped --yes")
	s.wantFailure(t, join("w2")+"skep nodes set w2 --label-add disk=ssd; "+restore+" | tee out", `^app_db +running`,
		`^app_queue +running`, `^app_dumped +running`, `^app_cache +waiting`, "incomplete, without app_cache:")
	s.want(t, "$(grep -o 'skep volume dump [^`]*' out) | skep exec -i app_dumped sh -c 'cat >/data/name; cat /data/name'", "^dumped$")
	s.want(t, "for service in db queue web; do skep exec app_$service cat /data/name; done", `\Adb\nqueue\nweb\nlater\s*\z`)
	s.want(t, "skep backup skip app_cache --yes; "+restore, `^app_cache +running`)
	s.want(t, "skep backup now --all", "stored backup")
	s.Sh(t, "skep user add admin --role admin -o admin.dockercontext")
	s.eventually(t, "nsenter --net="+s.NewExternalHost(t).NetNS+" env NO_PROXY='*' "+restore+" -H admin.dockercontext")
	s.WantProblem(t, "m1", time.Minute)
}

// shopProject has a built image and a migration.
const shopProject = `
name: shop
x-s: &s {stop_signal: SIGKILL, deploy: {update_config: {monitor: 100ms}, rollback_config: {monitor: 100ms}}}
services:
  db: {<<: *s, image: "` + testimage.V1 + `", command: [serve], volumes: ["db:/data"]}
  migrate:
    image: "` + testimage.V1 + `"
    entrypoint: [sh, -c, "echo $VERSION >/data/schema"]
    volumes: ["db:/data"]
    deploy: {mode: replicated-job}
  web:
    <<: *s
    build: .
    command: [serve]
    depends_on: {migrate: {condition: service_completed_successfully}}
volumes: {db: }
`

// TestLifeAfterRecovery deploys and rolls back on a recovered server, whose data is older than its last migration.
func TestLifeAfterRecovery(t *testing.T) {
	s := newLostSwarm(t, 0)
	s.LoadImages(t)
	release := func(version string) string {
		return fmt.Sprintf("echo %s >version; echo VERSION=%[1]s >.env; skep deploy --wait --build; ", version)
	}
	const backUpState, runs = "skep backup now --state-only; ", "skep exec shop_web cat /version"
	s.Sh(t, fmt.Sprintf(`mkdir target; printf 'target\nkey\nout\n' >.dockerignore; printf 'FROM %s\nCOPY version /version\n' >Dockerfile
		cat >compose.yaml <<'END'%sEND
		skep volume target add nas $PWD/target -o key --all`, testimage.V1, shopProject))
	s.Sh(t, release("v1")+"skep backup now; "+release("v2")+backUpState)
	s.Sh(t, "for n in 1 2 3 4 5 6 7; do "+backUpState+"done") // the state of v1 expires
	s.lose(t, []string{"m1"}, nil)
	restore := "skep backup restore --from $PWD/target -i key --alone --yes --advertise-addr " + s.Node(t, "m1").Addr
	s.want(t, restore+" | tee out; ! grep 'skep restart\\|earlier release of' out", `^shop_web +running`)
	s.want(t, "skep volume ls | tee out; ! grep 'node removed' out", `^shop_db +m1 +home`)
	s.want(t, "skep exec shop_db cat /data/schema; "+runs, `\Av1\s+v2\s*\z`)
	s.eventually(t, "{ skep status --json || true; } | grep migration-missing")
	s.want(t, "skep deploy --wait; skep exec shop_db cat /data/schema", `^v2\s*\z`)
	s.WantProblem(t, "m1", time.Minute)
	s.want(t, "skep rollback shop 1; "+runs, `^v1\s*\z`)
	s.want(t, release("v3")+runs, `^v3\s*\z`)
	s.want(t, "docker images --format '{{.Repository}}:{{.Tag}}' | grep -cx shop-web:latest", `\A1\s*\z`)
}

// TestLostServerSpeed compares the recovery of 5 GiB with restic alone.
func TestLostServerSpeed(t *testing.T) {
	s := newLostSwarm(t, 0)
	s.LoadImages(t)
	s.CreateService(t, "m1", "db", []string{"--mount", "source=data,target=/data"})
	s.Sh(t, `cd "$(docker volume inspect -f '{{.Mountpoint}}' data)"
		head -c 5G < <(openssl enc -aes-128-ctr -pbkdf2 -k seed </dev/zero 2>/dev/null) | split -b 16M`)
	s.Sh(t, "mkdir target; skep volume target add nas $PWD/target -o key --all; skep backup now --all")
	s.lose(t, []string{"m1"}, nil)
	measure := func(script string) time.Duration {
		s.Sh(t, "sync; find target -type f -exec cat {} + >/dev/null")
		began := time.Now()
		s.Sh(t, script)
		return time.Since(began)
	}
	alone := measure("RESTIC_PASSWORD=$(skep volume key db --all --key key) restic --no-cache -r target/all/db.1 restore latest --tag skep " +
		"--verify --quiet --target restored; sync")
	s.Sh(t, "rm -r restored")
	whole := measure("skep backup restore --from $PWD/target -i key --alone --yes --advertise-addr " + s.Node(t, "m1").Addr)
	s.want(t, `du -sm "$(docker volume inspect -f '{{.Mountpoint}}' data)"`, `^512\d\s`)
	// The task starts, and the command watches it for three seconds.
	const start = 5 * time.Second
	if t.Logf("restic: %.1f s, recovery: %.1f s", alone.Seconds(), whole.Seconds()); whole > alone*3/2+start {
		t.Error("the recovery takes more than 1.5 times as long, plus the start of the task")
	}
}
