package faults

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

const (
	// soakHealTimeout bounds each wait for the swarm.
	soakHealTimeout = 3 * time.Minute
	// soakReportedAfter is how long something may be down before status has to name a problem.
	soakReportedAfter = 20 * time.Second
)

// forget stops expecting the containers of a service to survive the round.
func (s *soak) forget(service string) {
	s.survivors = slices.DeleteFunc(s.survivors, func(r soakRun) bool { return r.Service == service })
}

// forgetNode stops expecting the containers on a node to survive the round.
func (s *soak) forgetNode(node string) {
	s.survivors = slices.DeleteFunc(s.survivors, func(r soakRun) bool { return r.Node == node })
}

// check runs after each step and during each wait. The observer checks the other invariants at each container's start.
func (s *soak) check() {
	s.t.Helper()
	for node, since := range s.hitSince {
		if time.Since(since) > soakShortOutage { // a busy machine has prolonged the fault
			s.forgetNode(node)
		}
	}
	s.survivors = slices.DeleteFunc(s.survivors, func(r soakRun) bool {
		if r.alive() {
			return false
		}
		s.t.Errorf("collateral damage: %s was stopped, although no fault or release required that", r)
		return true
	})
	if time.Since(s.lastStatus) < 3*time.Second || s.knownOutage() == "" {
		return
	}
	before := s.knownOutage()
	problems, err := statusProblems(s.t, s.Node(s.t, s.via).Socket)
	s.lastStatus = time.Now()
	if err != nil || before == "" || s.knownOutage() != before {
		return
	}
	s.statusChecks++
	if len(problems) == 0 {
		s.t.Errorf("status reports no problem, but for %s or longer %s", soakReportedAfter, before)
	}
}

// knownOutage returns something that has been down for soakReportedAfter, or "".
func (s *soak) knownOutage() string {
	for _, n := range s.Nodes {
		if since, ok := s.offline[n.Name]; ok && time.Since(since) >= soakReportedAfter {
			return n.Name + " has been offline"
		}
	}
	for _, v := range soakServices {
		if v.permanent() && s.observer.downFor(v.name) >= soakReportedAfter {
			return v.name + " has had no container"
		}
	}
	return ""
}

// hold waits for a duration while running the checks.
func (s *soak) hold(length time.Duration) {
	s.t.Helper()
	for end := time.Now().Add(length); time.Now().Before(end); time.Sleep(min(250*time.Millisecond, time.Until(end))) {
		s.check()
	}
}

// await is like harness.Eventually, but runs the checks meanwhile. It logs the reason for a long wait.
func (s *soak) await(what string, ready func() error) {
	s.t.Helper()
	logged := time.Now()
	harness.Eventually(s.t, soakHealTimeout, what, func() error {
		s.check()
		err := ready()
		if err == nil {
			return nil
		}
		if time.Since(logged) > 15*time.Second {
			logged = time.Now()
			s.t.Logf("%s waiting until %s: %v", logged.Format(harness.TimeFormat), what, err)
		}
		time.Sleep(400 * time.Millisecond) // most polls start a process
		return err
	})
}

// wantNamed waits until status reports one problem with all these words.
func (s *soak) wantNamed(words ...string) {
	s.t.Helper()
	s.await(fmt.Sprint("status names ", words), func() error {
		problems, err := statusProblems(s.t, s.Node(s.t, s.via).Socket)
		for _, p := range problems {
			if !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(p, word) }) {
				return nil
			}
		}
		return harness.Unexpected(strings.Join(problems, "; "), err)
	})
}

// wantLeftCopy waits until status notes that a service with skep.stay=false has left a copy of its volume behind, and
// `skep volume ls` shows both nodes.
func (s *soak) wantLeftCopy(service, from, to string) {
	s.t.Helper()
	s.await(fmt.Sprintf("%s has left a copy on %s", service, from), func() error {
		status, _ := s.TrySkep(s.t, time.Minute, s.via, "--json", "status") // the report is valid regardless of the exit code
		copies, err := s.TrySkep(s.t, time.Minute, s.via, "volume", "ls", service)
		copies = strings.Join(strings.Fields(copies), " ")
		return errors.Join(err, harness.Contains(status, service+".1 has left a copy of volume"),
			harness.Contains(copies, from+" unused, left behind"), harness.Contains(copies, to+" home"))
	})
}

// wantFailover waits until the tasks that are not bound to a lost node run elsewhere.
func (s *soak) wantFailover(lost string) {
	s.t.Helper()
	s.await("the tasks of "+lost+" are replaced", func() error {
		for _, name := range []string{"catalog", "basket"} {
			if name == s.bad {
				continue
			}
			elsewhere := slices.DeleteFunc(s.observer.live(name), func(r soakRun) bool { return r.Node == lost })
			if len(elsewhere) < soakServiceNamed(name).replicas {
				return fmt.Errorf("%s has %v", name, elsewhere)
			}
		}
		return nil
	})
}

// repair does what an administrator would after the faults of a round, and checks that status called for it.
func (s *soak) repair() {
	s.t.Helper()
	s.await("all nodes are ready", s.checkNodesReady)
	if s.bad != "" {
		s.hold(8 * time.Second) // the managers now choose between the tasks of returning nodes and their replacements
		if s.badIsPaused {
			s.wantNamed(s.bad)
		}
		s.forget(s.bad)
		// converge then wants the last version that ran.
		if out, err := s.TrySkep(s.t, time.Minute, s.via, "rollback", "--detach", s.bad); err != nil {
			s.t.Fatalf("skep rollback %s: %v\n%s", s.bad, err, out)
		}
	}
	s.converge(func(v soakService) bool { return v.restart != "none" })
	// A task with the restart condition none survived, or stays down until a user starts it.
	runs := s.observer.all("oneshot")
	if last := runs[len(runs)-1]; last.crashed {
		s.wantNamed("oneshot")
	}
	if !slices.ContainsFunc(s.survivors, func(r soakRun) bool { return r.Service == "oneshot" }) {
		s.recreate("oneshot")
		s.converge(func(soakService) bool { return true })
	}
	if moves := s.observer.takeMoves(); len(moves) > 0 {
		last := moves[len(moves)-1] // only basket may move
		s.moves += len(moves)
		s.wantLeftCopy(last.service, last.from, last.to)
		if out, err := s.TrySkep(s.t, time.Minute, s.via, "volume", "dismiss", last.service); err != nil {
			s.t.Fatalf("skep volume dismiss %s: %v\n%s", last.service, err, out)
		}
	}
	s.healed()
}

// converge waits until no update is in progress and the chosen services run what they should. It resumes paused
// updates: a fault can make a task of a good release fail.
func (s *soak) converge(chosen func(soakService) bool) {
	s.t.Helper()
	s.await("the services converge", func() error {
		states, err := s.updateStates()
		if err != nil {
			return err
		}
		for name, state := range states {
			switch state {
			case "paused", "rollback_paused":
				s.t.Logf("resuming the update of %s", name)
				_, err := s.TrySkep(s.t, 20*time.Second, s.via, "resume", name)
				return errors.Join(fmt.Errorf("the update of %s is paused", name), err)
			case "updating", "rollback_started":
				return fmt.Errorf("%s is being updated", name)
			}
		}
		for _, v := range soakServices {
			if err := s.checkConverged(v); err != nil && chosen(v) {
				return err
			}
		}
		return nil
	})
}

// checkNodesReady returns an error unless every manager sees all nodes ready.
func (s *soak) checkNodesReady() error {
	for _, m := range s.ByRole("manager") {
		nodes, err := s.TryDocker(s.t, 20*time.Second, m, "node", "ls", "--format", "{{.Status}} {{.ManagerStatus}}")
		if err != nil || strings.Count(nodes, "Ready") != len(s.Nodes) || strings.Contains(nodes, "Unreachable") {
			return fmt.Errorf("nodes on %s: %w", m, harness.Unexpected(nodes, err))
		}
	}
	return nil
}

// healed waits until every manager sees all nodes ready and web and single running, and status names no problem.
func (s *soak) healed() {
	s.t.Helper()
	s.await("the swarm has healed", func() error {
		if err := s.checkNodesReady(); err != nil {
			return err
		}
		for _, m := range s.ByRole("manager") {
			services, err := s.TryDocker(s.t, 20*time.Second, m, "service", "ls", "--format", "{{.Name}} {{.Replicas}}")
			if err != nil || !strings.Contains(services, fmt.Sprintf("web %d/%[1]d", soakReplicas)) || !strings.Contains(services, "single 1/1") {
				return fmt.Errorf("services on %s: %w", m, harness.Unexpected(services, err))
			}
		}
		problems, err := statusProblems(s.t, s.Node(s.t, s.via).Socket)
		// Three faults that end a task of one slot are a crash loop, which status reports for many minutes.
		if s.faults[soakCrash] >= 3 || s.faults[soakKill] >= 3 || s.faults[soakKillFenced] >= 3 {
			problems = slices.DeleteFunc(problems, func(p string) bool { return strings.Contains(p, "crash loop") })
		}
		// The nodes share the directory of single, but it is on a local file system, so status cannot know that.
		problems = slices.DeleteFunc(problems, func(p string) bool { return strings.Contains(p, "service single uses "+s.shared) })
		if err != nil || len(problems) > 0 {
			return harness.Unexpected(strings.Join(problems, "; "), err)
		}
		return nil
	})
}
