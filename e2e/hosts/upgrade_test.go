package hosts

import (
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// v1Commit is version 1.0.0.
const v1Commit = "d4d53a4e"

// makeRelease returns the directory of a release with the Debian package.
func makeRelease(t *testing.T) string {
	t.Helper()
	release := t.TempDir()
	shell{"DIR=" + release, "ARCH=" + runtime.GOARCH, "SOURCE_DATE_EPOCH=1766500000"}.run(t,
		`cd "$SOURCE"; tools/test-package.sh $ARCH bin "$DIR" deb; packaging/release.sh bin "$DIR" linux-$ARCH`)
	return release
}

// v1Package returns a copy of a release's package that has the version, the programs and the scripts of 1.0.0.
func v1Package(t *testing.T, release string) string {
	t.Helper()
	dir := t.TempDir()
	shell{"RELEASE=" + release, "DIR=" + dir, "OLD=" + filepath.Dir(harness.ProgramAt(t, v1Commit)), "COMMIT=" + v1Commit}.run(t, `
		cd "$DIR"; dpkg-deb --raw-extract "$RELEASE"/*.deb tree; rm tree/DEBIAN/md5sums
		cp "$OLD/skep" tree/usr/bin/; cp "$OLD"/skep-* "$OLD"/containerd-shim-* tree/usr/lib/skep/
		git -C "$SOURCE" show $COMMIT:packaging/scripts/preremove.sh >tree/DEBIAN/prerm
		git -C "$SOURCE" show $COMMIT:packaging/scripts/postremove.sh >tree/DEBIAN/postrm
		sed -i 's/^Version: .*/Version: 1.0.0/' tree/DEBIAN/control; dpkg-deb -Znone --build tree old.deb`)
	return filepath.Join(dir, "old.deb")
}

// newServers returns a laptop, and a swarm of three managers and some workers. The laptop knows server1.
func newServers(t *testing.T, workers int, install string) (_ *site, laptop shell, servers []shell) {
	t.Helper()
	s := newSite(t, publicNetwork)
	laptop = append(s.laptop(t), "env", "SKEP_HOST=ssh://root@server1")
	for n := 1; n <= 3+workers; n++ {
		servers = append(servers, s.server(t, n, droplet+"\n"+install))
		laptop.run(t, fmt.Sprintf("echo 203.0.113.%d server%d >>/etc/hosts", 10+n, n))
	}
	laptop.run(t, "skep nodes init ssh://root@server1")
	for n := 2; n <= len(servers); n++ {
		out := laptop.run(t, fmt.Sprintf("skep nodes add ssh://root@server%d --manager=%t", n, n <= 3))
		if advises := strings.Contains(out, fmt.Sprint("export SKEP_HOST=ssh://root@server1,ssh://root@server", n)); advises != (n <= 3) {
			t.Errorf("only a new manager should extend SKEP_HOST:\n%s", out)
		}
	}
	for _, server := range servers {
		server.run(t, `skep load "$SOURCE/bin/hello.tar"`)
	}
	servers[0].run(t, "docker service create --detach --name web --mode global --publish 8000:8080 --no-resolve-image skep.example/hello:1")
	laptop.await(t, fmt.Sprintf("skep ls | grep %d/%[1]d; skep status --check", len(servers)))
	return s, laptop, servers
}

// TestUpgrade upgrades a locked swarm from 1.0.0 under load, through its leader. The first attempt is interrupted.
func TestUpgrade(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	release := makeRelease(t)
	installOld := "dpkg --install " + v1Package(t, release)
	s, laptop, servers := newServers(t, 1, installOld)
	laptop.run(t, "skep user add ann --role viewer --manager 10.114.0.11 --manager 10.114.0.12 -o - | ssh server4 'cat >/root/ann'")
	servers[3].await(t, "skep --host /root/ann whoami") // the old client reads a file with several managers
	laptop.run(t, "skep lock on --yes; skep lock key >/root/key; echo SWMKEY-1-wrong >/root/wrong; ln -s "+release+" /tmp/release; "+
		"busybox httpd -p 81 -h /tmp/release")
	var nodes []harness.Node
	for i := range servers {
		nodes = append(nodes, harness.Node{Addr: fmt.Sprint("203.0.113.", 11+i)})
		laptop.await(t, "curl -fsS --noproxy '*' -m 5 http://"+nodes[i].Addr+":8000")
	}
	const listTasks = "docker service ps --quiet web | sort"
	tasks := servers[0].run(t, listTasks)
	traffic := harness.NewTraffic("/run/netns/"+s.name, nodes, 8000)
	traffic.Start(1)
	stopTraffic := sync.OnceFunc(traffic.Stop)
	defer stopTraffic()

	// The installer will have nothing to do on the worker, whose daemon is still old.
	servers[3].run(t, "cd /var/lib/skep; mv up.json hidden; dpkg --install "+release+"/*.deb; mv hidden up.json")

	upgrade := "skep nodes upgrade --from " + release + " ssh://root@server"
	t.Log(laptop.run(t, upgrade+"{1..3} --plan", "when the last manager, server1, is upgraded", "it was not given, and stays old"))
	laptop.run(t, "! "+upgrade+"{1..4} --yes", "give --unlock-key")
	laptop.run(t, "! "+upgrade+"{1..4} --yes --unlock-key /root/wrong", "not the swarm's unlock key")
	laptop.run(t, "! "+upgrade+"{1..4} --unlock-key /root/key", "nothing was changed")
	laptop.run(t, "! "+upgrade+"{1,1} --plan", "name it once")
	laptop.run(t, "skep nodes | grep -c ' 1\\.0\\.0' | grep -x 4")

	upgrade += "{1..4} --yes --unlock-key /root/key"
	t.Log(laptop.run(t, upgrade+` >/root/log 2>&1 &
		until grep -q 'upgrading server3' /root/log; do kill -0 $! || { cat /root/log; exit 1; }; sleep 0.1; done
		sleep 1; kill $!; wait $! || [ $? = 130 ]; cat /root/log`, "upgrading server2 from 1.0.0", "repeat the command to upgrade"))
	out := laptop.run(t, "no_proxy='*' "+upgrade+" --from http://198.51.100.10:81", "skip: it runs this version", ": server1, server4.")
	if t.Log(out); strings.Contains(out, "upgrading server2") {
		t.Error("server2 was upgraded twice")
	}
	laptop.run(t, upgrade, "None of these servers needs an upgrade")
	laptop.run(t, "! skep nodes | grep ' 1\\.0\\.0' && skep status", "3 of 3 reachable", "Nothing is wrong.")
	if after := servers[0].run(t, listTasks); after != tasks {
		t.Errorf("the tasks\n%swere replaced by\n%s", tasks, after)
	}
	stopTraffic()
	if t.Logf("requests: %+v", traffic.Total()); traffic.Total().Lost > 0 || traffic.Total().Sent == 0 {
		t.Errorf("failed requests: %q", traffic.Failures())
	}

	// A node that does not return stops the upgrade, and its repetition.
	servers[3].run(t, installOld+"; echo 'no-such-key: 1' >>/etc/skep/skep.yaml")
	laptop.await(t, "skep nodes | grep 'server4 .* ready .* 1\\.0\\.0'; skep status --check")
	t.Log(laptop.run(t, "! "+upgrade+" --timeout 10s", "the upgrade has stopped", "server4 has not returned"))
	laptop.run(t, "! "+upgrade, "start it with `skep up`")
	servers[3].run(t, "sed -i /no-such-key/d /etc/skep/skep.yaml; skep up")
	laptop.run(t, upgrade, "None of these servers needs an upgrade")
}
