package hosts

import (
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// An outcome is what a command prints on the laptop, in which time.
type outcome struct {
	script string
	within time.Duration
	texts  []string
}

// wantOutcomes runs commands at the same time, and calls fault once they have connected.
func wantOutcomes(t *testing.T, host harness.Shell, fault func(), outcomes ...outcome) {
	t.Helper()
	var all sync.WaitGroup
	defer all.Wait()
	for _, o := range outcomes {
		all.Go(func() {
			began := time.Now()
			out, err := host.Try(t, o.script)
			took := time.Since(began).Round(100 * time.Millisecond)
			if t.Logf("%s: %s\n%s", o.script, took, out); err != nil || took > o.within {
				t.Errorf("%s: %v after %s", o.script, err, took)
			}
			for _, text := range o.texts {
				if !strings.Contains(out, text) {
					t.Errorf("%s: no %q", o.script, text)
				}
			}
		})
	}
	if fault != nil {
		time.Sleep(5 * time.Second)
		fault()
	}
}

// TestLostManager uses a swarm over SSH while the first manager is frozen, and then while its packets are dropped.
func TestLostManager(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s, laptop, servers := newServers(t, 0, harness.LinkSkep, "skep")
	const (
		all      = "skep -H ssh://root@server1,ssh://root@server2,ssh://root@server3 "
		switched = "switched to the manager at ssh://server2"
		silent   = "has not responded for 30s: check"
		daemon   = `"$(pgrep -f '^[^ ]*skep daemon')"`
	)
	laptop.Run(t, all+`ls; cd /root; for name in one two; do cat >$name.yaml <<-END; done
		name: $name
		services: {app: {image: "skep.example/hello:1", deploy: {update_config: {monitor: 15s}, placement: {constraints: [node.hostname==server3]}}}}
	END`)
	during := func(stack string) []outcome {
		return []outcome{
			{"! skep logs -f web", 50 * time.Second, []string{"still waiting", "to continue, repeat the command"}},
			{all + "deploy --wait --resolve-image never /root/" + stack + ".yaml", time.Minute, []string{switched, "converged"}},
		}
	}

	wantOutcomes(t, laptop, func() {
		servers[0].Run(t, "kill -STOP "+daemon)
		wantOutcomes(t, laptop, nil,
			outcome{"! skep status", 50 * time.Second, []string{"still waiting", silent}},
			outcome{"! ssh server1 skep status", 50 * time.Second, []string{"still waiting", silent}},
			outcome{"! skep nodes add ssh://root@server1 -H ssh://root@server2", 50 * time.Second, []string{"has not responded"}},
			outcome{all + "ls", 20 * time.Second, []string{switched, "does not respond", "web"}},
			// A request that is only slow has no timeout.
			outcome{"timeout 40 skep -H ssh://root@server3 logs -f --tail 0 web || [ $? = 124 ]", time.Minute, nil},
		)
	}, during("one")...)
	servers[0].Run(t, "skep restart")
	laptop.Await(t, "skep status --check")

	wantOutcomes(t, laptop, func() {
		s.Router.Run(t, "ip route add blackhole 203.0.113.11")
		wantOutcomes(t, laptop, nil,
			outcome{"! skep status", 20 * time.Second, []string{"check that the server is up", "name it with -H"}},
			outcome{all + "status", 20 * time.Second, []string{switched, "3 of 3 reachable"}},
			outcome{"! " + all + "unlock", 20 * time.Second, []string{"connect to ssh://server1"}},
		)
	}, during("two")...)
	s.Router.Run(t, "ip route del blackhole 203.0.113.11")

	laptop.Run(t, "skep -H ssh://root@server2 nodes demote server1")
	laptop.Await(t, all+"ls 2>&1 | grep 'it is not a manager'")
	servers[0].Run(t, "skep down")
	laptop.Await(t, all+"nodes | grep 'server1 .* down'")
	advice := laptop.Run(t, "! "+all+"nodes rm server1", "The audit log of server1 leaves with the node")
	laptop.Run(t, "cd /root; "+regexp.MustCompile(`(?m)^ +ssh .*$`).FindString(advice)+
		"; tar -xf server1-audit.tar.gz; skep audit verify --data-root .", "are intact")
}
