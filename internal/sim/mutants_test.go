package sim

import (
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

var mutantsFlag = flag.Bool("mutants", false, "build the swarm with each fix reverted, and want the simulation to fail")

// edit replaces a text in a file of the repository.
type edit struct{ file, from, to string }

var stoppedCompletes = edit{"core/task/lifecycle/exit.go", "case x.Error == NodeShutDown:", "case false:"}

// A mutant reverts one fix. Want is part of what a checker then reports.
type mutant struct {
	name, want string
	edits      []edit
}

// rolloutMutants remove one rule of rollouts each. TestRandomReleases in the package releases detects them.
var rolloutMutants = []mutant{
	{"stay", "with skep.stay was taken out", []edit{{"core/task/orch/availability.go", "case volumespec.Stays(labels) &&", "case false &&"}}},
	{"min-ready", "ready while others are down", []edit{{"core/task/orch/availability.go", "case a.ready <= workload.MinReady(labels) &&", "case false &&"}}},
	{"scaling down", "served and was removed", []edit{{"core/task/orch/replicated.go", "occupied = w.bestFirst(occupied)", "slices.SortFunc(occupied, byNumber)"}}},
	{"parallelism", "was taken out of service beside", []edit{
		{"core/task/orch/availability.go", "case exceeds(len(a.switching)):", "case false:"},
		{"core/task/orch/update.go", "free = int(p)", "_ = p"},
	}},
	{"failed slots first", "which has failed", []edit{{"core/task/orch/retry.go", "return s.running() && (", "return false && ("}}},
	{"stable target", "the automatic rollback has chosen", []edit{
		{"control/versions/replace.go", "(same || !displacesPrevious(record, s, sameTemplate))", "same"},
		{"core/task/orch/rollout.go", " && w.rollouts.GetPrevious() != rollout.VerdictFailed", ""},
	}},
	{"secrets in use", "which was removed", []edit{
		{"control/versions/references.go", "	if len(users) == 0 {\n		return nil", "	if true {\n		return nil"},
	}},
	{"scaling keeps a pause", "has changed the rollout", []edit{
		{"control/versions/replace.go", "; same || rollout.PausedByFailure", "; true || rollout.PausedByFailure"},
	}},
	{"monitoring", "is stable", []edit{{"core/task/orch/monitor.go", "return start.Add(w.monitor())", "return start"}}},
}

// volumeMutants remove one mechanism of volumes each. TestRandomVolumes in the package storage detects them.
var volumeMutants = []mutant{
	{"protection", "starts without its write", []edit{
		{"core/storage/volumes/choose.go", "taken.required = q.protected || waitsWithPeer", "taken.required = false && waitsWithPeer"},
	}},
	{"tasks follow", "to the protected volume", []edit{
		{"core/storage/volumes/choose.go", "if hasReplicas && !anyOn(", "if true || hasReplicas && !anyOn("},
	}},
	{"state restore", "starts without", []edit{{"control/statebackup/volumes.go", "err := volumes.MarkRestored(tx, random);", "err := error(nil);"}}},
	{"rename", "which was removed", []edit{{"core/storage/volumes/claim.go", ", formerWriter(s, t))", ")"}}},
	{"status", "copies of", []edit{{"core/storage/volumes/findings.go", "rs.splits(r), rs.unused(r)", "rs.unused(r)"}}},
	{"last copy", "has the last copy", []edit{{"core/storage/standby/lastcopy.go", " || !model.NodeReady(s.Node(source.GetNodeId()))", " || !model.NodeReady(s.Node(b.GetNodeId()))"}}},
	{"late backup", "is in no backup", []edit{{"core/status/health/backups.go", "case !late.IsZero():", "case false:"}}},
}

// teamMutants remove one guard between teams each. TestRandomTeams in the package teams detects them.
var teamMutants = []mutant{
	{"ports", "answers at the port", []edit{{"control/admission/claims.go", "if !c.Scope.Holds(model.NameOf(rival.Holder)) {", "if false {"}}},
	{"addresses", "shop sees", []edit{{"control/admission/claims.go", "if missing == 0 {", "if true {"}}},
	{"images", "has the task", []edit{{"core/access/claims/claims.go", `if !strings.Contains(image, "@") {`, "if false {"}}},
	{"inputs", "has changed the secret", []edit{{"control/admission/chain.go", "eachEvent(checkInputs),", ""}}},
}

// unitMutants remove the rules of rollouts that the model lacks: those of nodes, clients and scheduled jobs. The tests
// of the edited package detect them.
var unitMutants = []mutant{
	{"an exited task does not run", "--- FAIL", []edit{{"worker/agent/exit.go", "if !ok || !c.State.Running {", "if ok || !ok {"}}},
	{"a wait fails after a rollback", "--- FAIL", []edit{
		{"core/release/verdict/rollout.go", "return j.byRollback(next), true", "return Verdict{}, false"},
	}},
	{"a new spec replaces a run", "--- FAIL", []edit{{"core/task/jobs/decide.go", "== Running && d.outdated() &&", "== Running && false &&"}}},
}

// mutants are detected by TestRandomSafety.
var mutants = []mutant{
	{"one writer", "one writer:", []edit{
		{"core/task/orch/start.go", "|| w.onlyWriter(s, i)", "|| true"},
		{"worker/agent/writer.go", "if sameSlot && !startsBeside(task, other) {", "if false && sameSlot {"},
	}},
	{"fence", "two tasks of the fenced slot", []edit{{"core/task/orch/start.go", "if !w.expired(t) {", "if !w.nodeLost(t) {"}}},
	{
		"wait for the volume's node", "no empty volume:",
		[]edit{{"core/task/sched/home.go", "const OutageLimit = time.Minute", "const OutageLimit = 0"}},
	},
	{"a replacement stays", "no empty volume:", []edit{
		{"core/task/orch/unreachable.go", "w.diverged(s, same[0], newest) {", "false && w.diverged(s, same[0], newest) {"},
		{"core/task/orch/unreachable.go", "shutdownDelay = time.Minute", "shutdownDelay = time.Hour"},
	}},
	{"a stopped task has not completed", "the global service runs on", []edit{stoppedCompletes}},
	{"a stopped job has not completed", "the job counts as complete", []edit{
		stoppedCompletes,
		{"sim/safety_test.go", "n != len(a.machines) {", "n < 0 {"}, // this checker would fail first
	}},
	{"prepare, then switch", "no harmful release:", []edit{
		{"core/task/orch/switch.go", "return state == api.TaskState_READY && w.delayOver(s, fresh)", "return true"},
	}},
	{"failed slots first", "no harmful release:", []edit{{"core/task/orch/retry.go", "return s.running() && (", "return false && ("}}},
	{"exit 0 of a migration", "the migration succeeds", []edit{{"core/task/orch/monitor.go", "model.Finished(i.Task) || ", ""}}},
	{"status of services", "true status:", []edit{{"core/status/health/health.go", "serviceProblems, updateProblems, ", ""}}},
	{"status of copies", "true status:", []edit{{"core/status/health/health.go", "volumeProblems, ", ""}}},
}

// TestMutants shows that the checkers of TestRandomSafety can fail. Without -mutants it only checks that the edits apply.
func TestMutants(t *testing.T) {
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) {
			overlay := writeOverlay(t, m.edits)
			if !*mutantsFlag {
				return
			}
			program := buildMutant(t, overlay, ".")
			for seed := 1; seed <= 8; seed++ {
				if m.reportedBy(t, program, "-test.run", "^TestRandomSafety$", "-seed", strconv.Itoa(seed), "-for", "20m") {
					return
				}
			}
			t.Errorf("no checker reported %q", m.want)
		})
	}
}

// TestRolloutMutants is like TestMutants for the oracle of TestRandomReleases.
func TestRolloutMutants(t *testing.T) {
	for _, m := range rolloutMutants {
		t.Run(m.name, func(t *testing.T) {
			overlay := writeOverlay(t, m.edits)
			if *mutantsFlag && !m.reportedBy(t, buildMutant(t, overlay, "./releases"), "-sequences", "3000", "-failures", "5") {
				t.Errorf("the oracle did not report %q", m.want)
			}
		})
	}
}

// TestVolumeMutants is like TestMutants for the oracle of TestRandomVolumes.
func TestVolumeMutants(t *testing.T) {
	for _, m := range volumeMutants {
		t.Run(m.name, func(t *testing.T) {
			overlay := writeOverlay(t, m.edits)
			if *mutantsFlag && !m.reportedBy(t, buildMutant(t, overlay, "./storage"), "-test.run", "Random", "-sequences", "3000", "-failures", "5") {
				t.Errorf("the oracle did not report %q", m.want)
			}
		})
	}
}

// TestTeamMutants is like TestMutants for the property test of teams.
func TestTeamMutants(t *testing.T) {
	for _, m := range teamMutants {
		t.Run(m.name, func(t *testing.T) {
			overlay := writeOverlay(t, m.edits)
			if *mutantsFlag && !m.reportedBy(t, buildMutant(t, overlay, "./teams"), "-sequences", "300") {
				t.Errorf("the oracle did not report %q", m.want)
			}
		})
	}
}

// TestUnitMutants is like TestMutants for unit tests.
func TestUnitMutants(t *testing.T) {
	for _, m := range unitMutants {
		t.Run(m.name, func(t *testing.T) {
			overlay, pkg := writeOverlay(t, m.edits), "../"+filepath.Dir(m.edits[0].file)
			if *mutantsFlag && !m.reportedBy(t, "go", "test", "-vet=off", "-failfast", "-overlay", overlay, pkg) {
				t.Errorf("no test of %s has failed", pkg)
			}
		})
	}
}

// buildMutant returns the test program of a package, built with an overlay.
func buildMutant(t *testing.T, overlay, pkg string) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "mutant.test")
	if out, err := exec.Command("go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", program, pkg).CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, out)
	}
	return program
}

// reportedBy runs a test program, and reports whether it detects the mutant.
func (m mutant) reportedBy(t *testing.T, program string, args ...string) bool {
	t.Helper()
	out, _ := exec.Command(program, args...).CombinedOutput()
	for line := range strings.Lines(string(out)) {
		if strings.Contains(line, m.want) {
			t.Logf("%s: %s", strings.Join(args, " "), strings.TrimSpace(line))
			return true
		}
	}
	t.Logf("%s:\n%.1000s", strings.Join(args, " "), out)
	return false
}

// writeOverlay returns a file for the -overlay flag of the go command that makes the edits.
func writeOverlay(t *testing.T, edits []edit) string {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, replace := t.TempDir(), map[string]string{}
	for i, e := range edits {
		path, err := filepath.Abs(filepath.Join("..", e.file))
		check(err)
		source := path
		if edited, ok := replace[path]; ok {
			source = edited
		}
		text, err := os.ReadFile(source)
		check(err)
		if strings.Count(string(text), e.from) != 1 {
			t.Fatalf("%s does not have %q once: adapt the mutant to the code", e.file, e.from)
		}
		replace[path] = filepath.Join(dir, strconv.Itoa(i)+".go")
		check(os.WriteFile(replace[path], []byte(strings.Replace(string(text), e.from, e.to, 1)), 0o600))
	}
	data, err := json.Marshal(map[string]any{"Replace": replace})
	check(err)
	overlay := filepath.Join(dir, "overlay.json")
	check(os.WriteFile(overlay, data, 0o600))
	return overlay
}
