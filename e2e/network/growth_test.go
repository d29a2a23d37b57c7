package network

import (
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// cpuTime returns the CPU time of the swarm's daemons so far.
func cpuTime(t *testing.T, s *harness.Swarm) (sum time.Duration) {
	t.Helper()
	for _, n := range s.Nodes {
		own, _ := harness.CPUTime(t, n.PID)
		sum += own
	}
	return sum
}

// wantLinear measures a change at a size and at ten times that size, each in a new swarm of three nodes.
func wantLinear(t *testing.T, size int, measure func(t *testing.T, s *harness.Swarm, size int) time.Duration) {
	t.Helper()
	harness.SkipUnlessFull(t)
	var costs []time.Duration
	for _, n := range []int{size, 10 * size} {
		t.Run(strconv.Itoa(n), func(t *testing.T) {
			s := harness.NewSwarm(t, 1, 2)
			s.LoadImages(t)
			costs = append(costs, measure(t, s, n))
		})
	}
	if len(costs) < 2 {
		return
	}
	ratio := costs[1].Seconds() / costs[0].Seconds()
	t.Logf("measured: %s and %s of CPU time, a ratio of %.1f", costs[0], costs[1], ratio)
	if ratio > harness.GrowthLimit {
		t.Errorf("the limit is %d", harness.GrowthLimit)
	}
}

// release deploys a stack twice, the second time under requests to some ports, and returns the cost of that release.
func release(t *testing.T, s *harness.Swarm, services string, ports ...int) time.Duration {
	t.Helper()
	p := s.NewProject(t, "shop", "networks: {default: {ipam: {config: [{subnet: 10.8.0.0/22}]}}}\nservices:\n"+services)
	deploy := func(version string) {
		p.Write(t, ".env", "VERSION="+version)
		p.Must(t, "", harness.DeployAndWait+" --timeout 15m")
	}
	deploy("1")
	outside := s.NewExternalHost(t)
	var clients []*harness.Traffic
	for _, port := range ports {
		c := harness.NewTraffic(outside.NetNS, s.Nodes, port)
		c.Start(1)
		clients = append(clients, c)
	}
	before, began := cpuTime(t, s), time.Now()
	deploy("2")
	t.Logf("measured: the release took %.1f s", time.Since(began).Seconds())
	time.Sleep(5 * time.Second) // nodes that lag would fail requests now
	cost := cpuTime(t, s) - before
	for i, c := range clients {
		c.Stop()
		if total := c.Total(); total.Lost > 0 || total.Sent == 0 {
			t.Errorf("port %d lost %d of %d requests: %q", ports[i], total.Lost, total.Sent, c.Failures())
		}
	}
	s.WantNetCheckClean(t, "m1")
	return cost
}

func releasedService(name string, replicas int, ports string) string {
	return fmt.Sprintf(`  %s: {image: IMAGE, command: serve, environment: {VERSION: "${VERSION}"}, ports: [%s],
    deploy: {replicas: %d, update_config: {order: start-first, parallelism: 5}}}
`, name, ports, replicas)
}

func TestGrowthOfReplicas(t *testing.T) {
	wantLinear(t, 10, func(t *testing.T, s *harness.Swarm, size int) time.Duration {
		t.Helper()
		return release(t, s, releasedService("web", size, `"8080:80"`), 8080)
	})
}

func TestGrowthOfServices(t *testing.T) {
	wantLinear(t, 10, func(t *testing.T, s *harness.Swarm, size int) time.Duration {
		t.Helper()
		var services strings.Builder
		var ports []int
		for i := range size {
			published := ""
			if i%10 == 0 {
				published, ports = fmt.Sprintf(`"%d:80"`, 8000+i), append(ports, 8000+i)
			}
			services.WriteString(releasedService(fmt.Sprint("s", i), 1, published))
		}
		return release(t, s, services.String(), ports...)
	})
}

func TestGrowthOfPorts(t *testing.T) {
	wantLinear(t, 1000, func(t *testing.T, s *harness.Swarm, size int) time.Duration {
		t.Helper()
		const first = 10000
		last := first + size - 1
		ports := fmt.Sprintf("%d-%d", first, last)
		p := s.NewProject(t, "media", fmt.Sprintf(`services: {rtp: {image: IMAGE, command: "whois :%d", ports: ["%s:%[2]s/udp"]}}`, last, ports))
		outside := s.NewExternalHost(t)
		before, began := cpuTime(t, s), time.Now()
		p.Must(t, "", "deploy --resolve-image never --detach")
		for _, n := range s.Nodes {
			harness.Eventually(t, time.Minute, "the last port responds", func() error {
				return harness.InNetNS(outside.NetNS, func() error { return askByUDP(net.JoinHostPort(n.Addr, strconv.Itoa(last))) })
			})
		}
		took := time.Since(began)
		if t.Logf("measured: the ports were open after %.1f s", took.Seconds()); took > 5*time.Second {
			t.Error("the limit is 5 s")
		}
		cost := cpuTime(t, s) - before
		p.Must(t, "", "ls media", "*:"+ports+"->"+ports+"/udp")
		s.WantNetCheckClean(t, "m1")
		return cost
	})
}

func askByUDP(addr string) error {
	c, err := net.Dial("udp", addr)
	if err != nil {
		return err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(200 * time.Millisecond))
	if _, err := c.Write([]byte("who\n")); err != nil {
		return err
	}
	_, err = c.Read(make([]byte, 256))
	return err
}
