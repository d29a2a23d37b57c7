package hosts

import (
	"fmt"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestProfiles runs the guide's installation on three servers of each profile, and uses the swarm.
func TestProfiles(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	release := harness.MakeRelease(t)
	for name, p := range profiles() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := harness.NewSite(t, p.network)
			laptop, servers := s.Laptop(t), []harness.Shell{s.Server(t, 1, p.server), s.Server(t, 2, p.server), s.Server(t, 3, p.server)}
			login, flags := "ssh://"+p.user+"@"+p.login, " --from "+release
			if p.firewall {
				laptop.Run(t, "! skep nodes init "+login+"11"+flags, "--open-firewall")
				servers[0].Run(t, "test ! -e /var/lib/skep/up.json")
				flags += " --open-firewall"
			}
			t.Log(laptop.Run(t, "skep nodes init "+login+"11"+flags, "advertising "+p.advertised+"11 ", p.reason))
			skep := "SKEP_HOST=" + login + "11 skep "
			servers[0].Run(t, "sleep 2; skep status", "Nothing is wrong.") // as soon as a user can ask
			for _, n := range []string{"12", "13"} {
				laptop.Run(t, skep+"nodes add "+login+n+" --manager"+flags, "advertising "+p.advertised+n)
			}

			wantOverlay(t, servers...)
			for _, server := range servers {
				server.Await(t, fetchInTask("198.51.100.10"))
			}
			for _, target := range []string{"11:8001", "11:8002", "12:8003", "13:8001"} {
				laptop.Await(t, "curl -fsS --noproxy '*' -m 5 http://"+p.login+target+"/busybox | cmp - /bin/busybox")
			}
			servers[0].Await(t, "skep net check; "+cleanStatus)
			laptop.Run(t, skep+"status", "3 of 3 reachable", "Nothing is wrong.")
		})
	}
}

// wantOverlay runs a web server on each server, published at 8001 and up, and requires that each reaches the next.
func wantOverlay(t *testing.T, servers ...harness.Shell) {
	t.Helper()
	servers[0].Run(t, "docker network create --driver overlay back")
	for i, server := range servers {
		server.Run(t, `docker load --input "$SOURCE/bin/hello.tar"`)
		servers[0].Run(t, fmt.Sprintf(`docker service create --detach --name web%d --constraint node.hostname==server%[1]d \
			--network back --publish 800%[1]d:80 --no-resolve-image --no-healthcheck --user 0 --stop-signal KILL \
			--mount type=bind,src=/bin/busybox,dst=/busybox,ro --entrypoint /busybox skep.example/hello:1 httpd -f -h /`, i+1))
	}
	for i, server := range servers {
		server.Await(t, fetchInTask(fmt.Sprint("web", (i+1)%len(servers)+1)))
	}
}

// fetchInTask returns a script with which a server's task downloads a file that is large enough to reveal a wrong MTU.
func fetchInTask(host string) string {
	return `timeout 10 docker exec "$(docker ps -q)" /busybox wget -qO- http://` + host + `/busybox | cmp - /bin/busybox`
}
