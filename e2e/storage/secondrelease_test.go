package storage

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestSecondRelease takes real programs through a deployment, a change and a rollback, as the operator of one stack.
func TestSecondRelease(t *testing.T) {
	harness.SkipUnlessFull(t)
	s, _, operator := newProjectSwarm(t, 1)
	s.Docker(t, "m1", "load", "-i", filepath.Join(strings.TrimSpace(harness.Run(t, "../../tools/wordpress-images.sh")), "images.tar"))
	t.Run("Templates", func(t *testing.T) { nginxTemplates(t, operator) })
	t.Run("TLS", func(t *testing.T) { postgresWithTLS(t, operator) })
	t.Run("Uploads", func(t *testing.T) { phpUploads(t, operator) })
	t.Run("State", func(t *testing.T) { stateBesideSettings(t, operator) })
}

func TestNestedProjectPaths(t *testing.T) {
	harness.SkipUnlessFull(t)
	for _, runtime := range []string{"crun", "runc"} {
		t.Run(runtime, func(t *testing.T) {
			s := harness.NewSwarm(t, 1, 0, "--daemon-arg=--runtime="+runtime)
			s.LoadImages(t)
			l := laptop{netns: s.NewExternalHost(t).NetNS, user: "unix://" + s.Node(t, "m1").Socket}
			nestedMounts(t, l, "plain", "read_only: true")
			t.Run("UserNamespace", func(t *testing.T) {
				if has, _ := unix.PrctlRetInt(unix.PR_CAPBSET_READ, unix.CAP_SYS_RESOURCE, 0, 0, 0); has == 0 && runtime == "runc" {
					t.Skip("runc needs CAP_SYS_RESOURCE to set limits in a user namespace")
				}
				nestedMounts(t, l, "mapped", "userns_mode: auto")
			})
		})
	}
}

const (
	release = "git add -A; " + deployProject + " --copy-files; "
	inApp   = "skep exec site_app -- "
)

// repository returns a git repository with the stack site, whose service app has some keys.
func (l laptop) repository(t *testing.T, keys string, files map[string]string) laptop {
	files["compose.yaml"] = "name: site\nservices: {app: {" + keys + ", deploy: {update_config: {monitor: 2s}, rollback_config: {monitor: 2s}}}}"
	l = l.checkout(t, files)
	l.must(t, "git init -q; skep rm site || true; for v in data www; do skep volume rm --yes site_$v || true; done") // of earlier subtests
	return l
}

// declare sets the entries of x-skep.files.
func (l laptop) declare(t *testing.T, entries string) {
	l.write(t, "compose.override.yaml", "x-skep: {files: {"+entries+"}}")
}

func nginxTemplates(t *testing.T, l laptop) {
	const get = inApp + "wget -qO- http://127.0.0.1:8080 http://127.0.0.1:8081"
	l = l.repository(t, "image: "+serversImage+`, user: "101", command: sh -e /start, environment: {NAME: shop}, volumes:
  [./start:/start, ./nginx.conf:/etc/nginx/nginx.conf, ./conf.d:/etc/nginx/conf.d, ./templates:/etc/nginx/templates]`, map[string]string{
		"start":               `cd /etc/nginx; busybox sed "s/@NAME@/$NAME/" templates/site.conf >conf.d/site.conf; exec nginx -e stderr -c $PWD/nginx.conf`,
		"nginx.conf":          siteProject()["nginx.conf"],
		"templates/site.conf": "server { listen 8080; return 200 @NAME@-1,; }", "conf.d/other.conf": "server { listen 8081; return 200 other-1; }",
	})
	l.refused(t, release)
	t.Log(l.must(t, "for i in $(seq 30); do skep status | grep read-only && break; sleep 1; done", "./conf.d/other.conf", "as scratch", "as volume"))
	l.declare(t, "./conf.d: scratch")
	l.must(t, release+get, "shop-1,other-1")
	l.must(t, "sed -i s/-1/-2/ templates/* conf.d/*; "+release+get, "shop-2,other-2")
	l.must(t, "skep rollback site; "+get+"; skep status", "shop-1,other-1", "Nothing is wrong")
	l.refused(t, inApp+"busybox dd if=/dev/zero of=/etc/nginx/conf.d/large bs=1M count=65", "No space left")
}

func postgresWithTLS(t *testing.T, l laptop) {
	const psql = inApp + "psql 'host=localhost dbname=site password=secret sslmode=verify-full sslrootcert=/tls.crt' -qAtc "
	const issue = "openssl req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out tls.crt -subj /CN=localhost 2>/dev/null; "
	l = l.repository(t, `image: "skep.example/shop-postgres:15", environment: {POSTGRES_DB: site, POSTGRES_PASSWORD_FILE: /password},
  command: postgres -c ssl=on -c ssl_cert_file=/tls.crt -c ssl_key_file=/tls.key, healthcheck: {test: pg_isready, interval: 1s, start_period: 2m},
  volumes: [./data:/var/lib/postgresql/data, ./password:/password, ./tls.crt:/tls.crt, ./tls.key:/tls.key]`, map[string]string{"password": "secret"})
	l.must(t, issue+"skep deploy --copy-files --plan --resolve-image never", `./tls.key: {as: copy, mode: "0600", owner: "0"}`)
	l.declare(t, `./tls.key: {as: copy, mode: "0600", owner: "70"}`)
	l.must(t, release+psql+"'CREATE TABLE answer AS SELECT 4711'; cp tls.key first")
	l.must(t, "chmod 644 tls.key; "+release, "unchanged service site_app")
	for range 2 {
		l.must(t, issue+release+inApp+"cat /tls.key | cmp - tls.key; "+psql+"'TABLE answer'", "4711")
	}
	l.must(t, "skep rollback site_app 1; "+inApp+"cat /tls.key | cmp - first; "+psql+"'TABLE answer'; skep status", "4711", "Nothing is wrong")
}

func phpUploads(t *testing.T, l laptop) {
	upload := func(name string) string {
		return inApp + `wget -qO- --header 'Content-Type: multipart/form-data; boundary=b' --post-data "$(printf -- '--b\r\nContent-Disposition: ` +
			`form-data; name="f"; filename="` + name + `"\r\n\r\nx\r\n--b--')" http://127.0.0.1:8080`
	}
	// Like Apache, the server starts as root and serves as another user.
	l = l.repository(t, `image: "skep.example/wordpress:6.1", stop_signal: SIGKILL, volumes: [./www:/srv],
  entrypoint: [su, -s, /bin/sh, www-data, -c, "exec php -S 127.0.0.1:8080 -t /srv"]`, map[string]string{
		"www/index.php": `v1 <?php move_uploaded_file($_FILES["f"]["tmp_name"], "uploads/" . $_FILES["f"]["name"]); echo implode(",", glob("uploads/*"));`,
	})
	l.must(t, "mkdir -m 777 www/uploads; "+release+upload("a"), "v1 uploads/a")
	t.Log(l.expect(t, false, "sed -i s/v1/v2/ www/index.php; echo >www/new.php; "+release, "./www: copy", "./www/uploads: volume"))
	l.declare(t, "./www: copy")
	l.refused(t, release, "./www/uploads/a", "--accept")
	l.declare(t, "./www: copy, ./www/uploads: volume")
	out := l.must(t, release+upload("b")+"; skep status", "v2 uploads/a,uploads/b", "Nothing is wrong")
	if strings.Contains(out, "no longer mounts") {
		t.Errorf("a warning says that data is missing:\n%s", out)
	}
	l.must(t, "skep rollback site; "+upload("c"), "v1 uploads/a,uploads/b,uploads/c")
	l.must(t, "skep rm site; "+release+upload("d"), "v2 uploads/a,uploads/b,uploads/c,uploads/d")
}

func stateBesideSettings(t *testing.T, l laptop) {
	const show = inApp + "sh -c 'redis-cli config get maxclients; redis-cli incr visits'"
	l = l.repository(t, "image: "+serversImage+`, user: "999", command: redis-server /config/redis.conf, volumes: [./config:/config]`,
		map[string]string{"config/redis.conf": "dir /config\nappendonly yes\nmaxclients 111\n"})
	l.must(t, release+show, "111\n1")
	t.Log(l.expect(t, false, "sed -i s/111/222/ config/*; "+release, "what you mean:\n  ./config/redis.conf: copy"))
	l.declare(t, "./config/redis.conf: copy")
	l.must(t, release+show, "222\n2")
	l.must(t, "skep rollback site; "+show, "111\n3")

	t.Log("a file is added and removed again")
	l.declare(t, "./config/redis.conf: copy, ./config/extra: copy")
	l.must(t, "echo >config/extra; "+release, "mount point of ./config/extra")
	l.declare(t, "./config/redis.conf: copy")
	const remove = "skep exec site_app rm /config/extra"
	l.must(t, "rm config/extra; "+release+inApp+"cat /config/extra", remove)
	l.must(t, remove)
}

// nestedMounts has each kind of path within another.
func nestedMounts(t *testing.T, l laptop, dir, settings string) {
	expand := strings.NewReplacer("DIR", dir).Replace
	l = l.repository(t, fmt.Sprintf("image: %q, command: serve, user: web, %s, ", testimage.V1, settings)+
		expand("volumes: [./DIR/c:/c, ./DIR/s:/s, ./DIR/r:/r:ro, ./DIR/one.json:/one, ./DIR/two.json:/two]"),
		map[string]string{dir + "/c/f": "c", dir + "/s/f": "s", dir + "/r/f": "r", dir + "/one.json": "", dir + "/two.json": "t"})
	entries := "./DIR/s: scratch, ./DIR/s/kept: volume, ./DIR/r: volume, ./DIR/one.json: volume, ./DIR/two.json: scratch"
	l.declare(t, expand(entries))
	l.must(t, release+inApp+"sh -ec 'busybox mkdir /c/up; for f in /c/up/f /s/f /s/kept/f /one /two; do echo -n W >$f; done'")
	l.write(t, dir+"/r/new", "n")
	l.declare(t, expand(entries+", ./DIR/c: copy, ./DIR/c/up: volume, ./DIR/r/new: copy"))
	l.must(t, release+inApp+"sh -ec 'echo -n X >>/c/up/f; cat /c/f /c/up/f /s/f /s/kept/f /one /two /r/f /r/new'", "cWXsWWtrn")
}
