package hosts

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// newServers returns a laptop, and a swarm of three managers and some workers. The laptop knows server1, and has set up
// the swarm with the given client.
func newServers(t *testing.T, workers int, install, client string) (_ *harness.Site, laptop harness.Shell, servers []harness.Shell) {
	t.Helper()
	s := harness.NewSite(t, harness.PublicNetwork)
	laptop = append(s.Laptop(t), "env", "SKEP_HOST=ssh://root@server1")
	for n := 1; n <= 3+workers; n++ {
		servers = append(servers, s.Server(t, n, harness.Droplet+"\n"+install))
		laptop.Run(t, fmt.Sprintf("echo 203.0.113.%d server%d >>/etc/hosts", 10+n, n))
	}
	laptop.Run(t, client+" nodes init ssh://root@server1")
	for n := 2; n <= len(servers); n++ {
		out := laptop.Run(t, fmt.Sprintf("%s nodes add ssh://root@server%d --manager=%t", client, n, n <= 3))
		if advises := strings.Contains(out, fmt.Sprint("export SKEP_HOST=ssh://root@server1,ssh://root@server", n)); advises != (n <= 3) {
			t.Errorf("only a new manager should extend SKEP_HOST:\n%s", out)
		}
	}
	for _, server := range servers {
		server.Run(t, `skep load "$SOURCE/bin/hello.tar"`)
	}
	servers[0].Run(t, "docker service create --detach --name web --mode global --publish 8000:8080 --no-resolve-image skep.example/hello:1")
	laptop.Await(t, fmt.Sprintf("skep ls | grep %d/%[1]d; skep status --check", len(servers)))
	return s, laptop, servers
}

// TestUpgrade upgrades a locked swarm from the previous release under load, through its leader. The first attempt is
// interrupted.
func TestUpgrade(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	release := harness.MakeRelease(t)
	installOld := "dpkg --install " + harness.PreviousPackage(t, release)
	oldClient := harness.ProgramAt(t, harness.PreviousRelease)
	s, laptop, servers := newServers(t, 1, installOld, oldClient)
	laptop.Run(t, oldClient+" lock on --yes; skep lock key >/root/key; echo SWMKEY-1-wrong >/root/wrong")
	var nodes []harness.Node
	for i := range servers {
		nodes = append(nodes, harness.Node{Addr: fmt.Sprint("203.0.113.", 11+i)})
		laptop.Await(t, "curl -fsS --noproxy '*' -m 5 http://"+nodes[i].Addr+":8000")
	}
	const listTasks = "docker service ps --quiet web | sort"
	tasks := servers[0].Run(t, listTasks)
	traffic := harness.NewTraffic("/run/netns/"+s.Name, nodes, 8000)
	traffic.Start(1)
	stopTraffic := sync.OnceFunc(traffic.Stop)
	defer stopTraffic()

	// The installer will have nothing to do on the worker, whose daemon is still old.
	servers[3].Run(t, "cd /var/lib/skep; mv up.json hidden; dpkg --install "+release+"/*.deb; mv hidden up.json")

	const oldVersion = "' " + harness.PreviousVersion + "'"
	upgrade := "skep nodes upgrade --from " + release + " ssh://root@server"
	t.Log(laptop.Run(t, upgrade+"{1..3} --plan", "restore the pre-upgrade backup", "it was not given, and stays old"))
	laptop.Run(t, "! "+upgrade+"{1..4} --yes", "give --unlock-key")
	laptop.Run(t, "! "+upgrade+"{1..4} --yes --unlock-key /root/wrong", "not the swarm's unlock key")
	laptop.Run(t, "! "+upgrade+"{1..4} --unlock-key /root/key", "nothing was changed")
	laptop.Run(t, "! "+upgrade+"{1,1} --plan", "name it once")
	laptop.Run(t, "skep nodes | grep -cF "+oldVersion+" | grep -x 4")

	upgrade += "{1..4} --yes --unlock-key /root/key"
	log := laptop.Run(t, upgrade+` >/root/log 2>&1 &
		until grep -q 'upgrading server3' /root/log; do kill -0 $! || { cat /root/log; exit 1; }; sleep 0.1; done
		sleep 1; kill $!; wait $! || [ $? = 130 ]; cat /root/log`,
		"upgrading server2 from "+harness.PreviousVersion, "repeat the command to upgrade")
	t.Log(log)
	laptop.Run(t, "! "+upgrade+" --from http://198.51.100.10:81", "without TLS")
	out := laptop.Run(t, upgrade, "skip: it runs this version", ": server1, server4.")
	if t.Log(out); strings.Contains(out, "upgrading server2") {
		t.Error("server2 was upgraded twice")
	}
	laptop.Run(t, upgrade, "None of these servers needs an upgrade")
	laptop.Run(t, "! skep nodes | grep -F "+oldVersion+" && skep status", "3 of 3 reachable", "Nothing is wrong.")
	if after := servers[0].Run(t, listTasks); after != tasks {
		t.Errorf("the tasks\n%swere replaced by\n%s", tasks, after)
	}
	stopTraffic()
	if t.Logf("requests: %+v", traffic.Total()); traffic.Total().Lost > 0 || traffic.Total().Sent == 0 {
		t.Errorf("failed requests: %q", traffic.Failures())
	}

	// A node that does not return stops the upgrade, and its repetition.
	servers[3].Run(t, installOld+"; echo 'no-such-key: 1' >>/etc/skep/skep.yaml")
	laptop.Await(t, "skep nodes | grep 'server4 .* ready' | grep -F "+oldVersion+"; skep status --check")
	t.Log(laptop.Run(t, "! "+upgrade+" --timeout 10s", "the upgrade has stopped", "server4 has not returned"))
	laptop.Run(t, "! "+upgrade, "start it with `skep up`")
	servers[3].Run(t, "sed -i /no-such-key/d /etc/skep/skep.yaml; skep up")
	laptop.Run(t, upgrade, "None of these servers needs an upgrade")
}
