package faults

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// soak is a swarm under requests, writes, releases and faults.
type soak struct {
	*harness.Swarm

	t        *testing.T
	r        *rand.Rand
	clients  *harness.Traffic
	observer *soakObserver
	shop     *shopSwarm
	shared   string // a directory that the tasks of single write to
	sockets  string // the directory of the observer's socket
	small    string // the node whose disk is small, which never loses power
	updates  int
	versions map[string]string // what each of soakServices should run

	// The current round.
	via         string               // a manager that no fault hits
	survivors   []soakRun            // the containers that must not stop
	hitSince    map[string]time.Time // since when nodes have a fault
	offline     map[string]time.Time // since when nodes cannot be reached
	bad         string               // the service whose release cannot succeed
	badIsPaused bool                 // whether its update has paused
	lastStatus  time.Time

	// The report.
	took         map[string][]time.Duration // how long healing took, by row
	lossy        map[string]bool            // the rows that may lose requests
	faults       map[string]int             // how often each happened
	moves        int
	statusChecks int
}

// soakReplicas is the number of replicas of the service under load.
const soakReplicas = 6

// TestSoak keeps five nodes under requests and writes for SKEP_SOAK_TIME. In each round, services are released while
// overlapping faults hit the nodes. SKEP_SOAK_SEED plays the same rounds again, though tasks may run on other nodes;
// SKEP_SOAK_FAULTS chooses faults by a pattern. From what containers and clients observe, it checks that:
//
//   - a volume has one writer, and a fenced task never runs twice (soakObserver.started);
//   - a task keeps its volume, unless it lacks skep.stay and its node is drained or away for a minute (the same);
//   - no container stops that no fault or good release has hit (soak.check), lost tasks are replaced, and interrupted
//     ones do not count as complete (soak.checkConverged);
//   - a bad release costs at most one replica, and a rollback returns to the last version that ran (soak.repair);
//   - status names a problem while something is down, and none once all is repaired (soak.check, soak.healed);
//   - examples/shop loses no order, its PostgreSQL never runs twice, and status reports its outages (soak.checkShop);
//   - no acknowledged write is lost, and no request, unless a fault has to lose it. Clients never repeat a request.
func TestSoak(t *testing.T) {
	length, err := time.ParseDuration(os.Getenv("SKEP_SOAK_TIME"))
	if err != nil {
		t.Skip("set SKEP_SOAK_TIME, or run make soak")
	}
	seed, err := strconv.ParseUint(envOr("SKEP_SOAK_SEED", strconv.FormatInt(time.Now().UnixNano(), 10)), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("SKEP_SOAK_SEED=%d SKEP_SOAK_TIME=%s make soak", seed, length)
	s := &soak{
		Swarm: harness.NewSwarm(t, 3, 2), t: t, r: rand.New(rand.NewPCG(seed, seed)), shared: t.TempDir(), sockets: t.TempDir(),
		versions: map[string]string{}, hitSince: map[string]time.Time{}, offline: map[string]time.Time{},
		took: map[string][]time.Duration{}, lossy: map[string]bool{}, faults: map[string]int{},
	}
	s.observer = newSoakObserver(t, filepath.Join(s.sockets, "socket"))
	s.small = s.ByRole("worker")[1]
	s.smallDisk(s.small)
	s.LoadImages(t)
	s.startShop()
	defer s.shop.report(t)
	m := s.ByRole("manager")[0]
	s.Docker(t, m, "network", "create", "-d", "overlay", "back")
	s.Docker(t, m, "service", "create", "-d", "--name", "web", "--replicas", strconv.Itoa(soakReplicas), "--network", "back",
		"--publish", "8080:80",
		"--restart-delay", "500ms", "--update-order", "start-first", "--update-monitor", "200ms", testimage.V1, "serve", ":80")
	s.Docker(t, m, "service", "create", "-d", "--name", "single", "--label", "skep.fence=true", "--restart-delay", "500ms",
		"--mount", "type=bind,source="+s.shared+",target=/shared", testimage.V1, "alone", "/shared")
	s.WantRunning(t, m, "web", soakReplicas, time.Minute)
	s.WantRunning(t, m, "single", 1, time.Minute)
	s.via = m
	for _, v := range soakServices {
		s.createService(v)
	}
	s.converge(func(soakService) bool { return true })
	s.healed()
	var sockets []string
	for _, n := range s.ByRole("manager") {
		sockets = append(sockets, s.Node(t, n).Socket)
	}
	h := &history{begin: time.Now()}
	stop := make(chan struct{})
	var writers sync.WaitGroup
	for i := range 2 {
		c := newConfigClient(i, sockets, h)
		c.pause = 200 * time.Millisecond
		writers.Go(func() { c.work(stop) })
	}
	s.clients = harness.NewTraffic(s.shop.netns, s.Nodes, 8080)
	s.clients.Start(4)
	finish := sync.OnceFunc(func() {
		s.clients.Stop()
		close(stop)
		writers.Wait()
		s.report(h)
	})
	defer finish() // also when the swarm did not heal
	s.run(length)
	finish() // the history must be complete before it is checked
	h.readAll(t, sockets)
	h.check(t)
}

// report prints the result, and fails the test if something was lost or ran twice.
func (s *soak) report(h *history) {
	t := s.t
	starts, err := os.ReadFile(filepath.Join(s.shared, "starts"))
	if err != nil {
		t.Error(err)
	}
	twice, _ := os.ReadFile(filepath.Join(s.shared, "twice")) // there is none where nothing ran twice
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 3, ' ', 0)
	fmt.Fprintln(w, "ROUND\tTIMES\tREQUESTS\tLOST\tHEALED, MEDIAN\tMAX")
	for _, label := range slices.Sorted(maps.Keys(s.took)) {
		times := slices.Sorted(slices.Values(s.took[label]))
		c := s.clients.Count(label)
		fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%s\t%s\n", label, len(times), c.Sent, c.Lost,
			times[len(times)/2].Round(100*time.Millisecond), times[len(times)-1].Round(100*time.Millisecond))
		if c.Lost > 0 && !s.lossy[label] {
			t.Errorf("%s: %d requests were lost", label, c.Lost)
		}
	}
	fmt.Fprintln(w, "\nFAULT\tTIMES")
	for _, f := range soakFaults() {
		fmt.Fprintf(w, "%s\t%d\n", f.name, s.faults[f.name])
	}
	_ = w.Flush() // into memory
	fmt.Printf("%s%d writes acknowledged, %d of unknown outcome; longest time without one %s\nfenced task: started %d times, "+
		"beside another %d times\n",
		text.String(), h.acked.Load(), len(h.unknown()), time.Duration(h.gap).Round(10*time.Millisecond), strings.Count(string(starts), "\n"),
		strings.Count(string(twice), "\n"))
	fmt.Printf("%d container starts checked, %d of them on another volume; %d status checks during outages\n", len(s.observer.all("")),
		s.moves, s.statusChecks)
	if len(twice) > 0 {
		t.Errorf("a fenced task ran twice:\n%s", twice)
	}
	for _, line := range s.clients.Failures() {
		t.Log(line)
	}
}

// between returns a random duration between two numbers of seconds.
func (s *soak) between(least, most int) time.Duration {
	return time.Duration(least)*time.Second + time.Duration(s.r.Int64N(int64(most-least)*int64(time.Second)+1))
}
