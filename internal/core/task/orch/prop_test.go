package orch

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// TestRandomStories generates random scenarios. The rules of world hold at every step, and
// once nothing changes any more, decisions come to an end and the service has the tasks
// that it wants. A story that breaks a rule is printed; it can be put in testdata as it is.
func TestRandomStories(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		storyGenerator := &storyGenerator{T: t, story: newStory(t)}
		storyGenerator.broken = func(format string, args ...any) {
			t.Fatalf("%s\n%s\n%s", fmt.Sprintf(format, args...), strings.Join(storyGenerator.script, "\n"),
				strings.Join(storyGenerator.events, "\n"))
		}
		storyGenerator.tick = 1 // as clocks go: no two decisions are made at one instant
		storyGenerator.begin()
		for range rapid.IntRange(0, 14).Draw(t, "commands") {
			storyGenerator.next()
		}
		storyGenerator.end()
	})
}

// storyGenerator makes up a story as it goes.
type storyGenerator struct {
	*rapid.T
	*story

	script []string
	mode   string // replicated, global, job or globaljob
}

func (t *storyGenerator) addStep(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	t.script = append(t.script, "> "+line)
	t.run(strings.Fields(line))
	t.events = nil
}

func (t *storyGenerator) pick(what string, from ...string) string {
	return rapid.SampledFrom(from).Draw(t.T, what)
}

// maybe adds one of some settings, or none.
func (t *storyGenerator) maybe(settings *[]string, key string, values ...string) {
	if value := t.pick(key, append([]string{""}, values...)...); value != "" {
		*settings = append(*settings, key+"="+value)
	}
}

func (t *storyGenerator) begin() {
	if limit := t.pick("limit", "0", "1", "3"); limit != "0" {
		t.addStep("limit %s", limit)
	}
	t.addStep("nodes %s", strings.Join([]string{"n1", "n2", "n3"}[:rapid.IntRange(1, 3).Draw(t.T, "nodes")], " "))
	if history := t.pick("history", "", "0", "1", "2"); history != "" {
		t.addStep("history %s", history)
	}
	t.anImage()
	t.mode = t.pick("mode", "replicated", "global", "job", "globaljob")
	var settings []string
	switch t.mode {
	case "global", "globaljob":
		settings = append(settings, t.mode)
	default:
		settings = append(settings, t.size())
	}
	if rapid.Bool().Draw(t.T, "starts first by default") {
		t.addStep("node n1 upgraded")
		settings = append(settings, "https=shop.test", "deploy-defaults=1.2")
	}
	t.maybe(&settings, "fence", "true")
	if t.mode == "replicated" && !slices.Contains(settings, "fence=true") {
		t.maybe(&settings, "canary", "", "", "1", "50%,promote=3s", "all", "all,promote=3s")
	}
	t.maybe(&settings, "min-ready", "1", "2")
	t.maybe(&settings, "mount", "volume", "bind")
	t.maybe(&settings, "restart.condition", "none", "on-failure", "any")
	t.maybe(&settings, "restart.delay", "0s", "1s", "3s")
	t.maybe(&settings, "restart.attempts", "1", "2")
	t.maybe(&settings, "restart.window", "5s")
	for _, of := range []string{"update", "rollback"} {
		t.maybe(&settings, of+".order", "start-first")
		t.maybe(&settings, of+".parallelism", "0", "2")
		t.maybe(&settings, of+".delay", "2s")
		t.maybe(&settings, of+".monitor", "0s", "1s")
		t.maybe(&settings, of+".ratio", "0.4")
	}
	t.maybe(&settings, "update.action", "continue", "rollback")
	t.maybe(&settings, "rollback.action", "continue")
	t.addStep("service %s", strings.Join(settings, " "))
}

// size is the number of tasks.
func (t *storyGenerator) size() string {
	n := rapid.IntRange(0, 4).Draw(t.T, "size")
	if t.mode == "job" {
		return fmt.Sprintf("job=%d/%d", n, rapid.IntRange(0, 3).Draw(t.T, "at once"))
	}
	return fmt.Sprintf("replicas=%d", n)
}

// anImage sets how the containers of an image behave from now on.
func (t *storyGenerator) anImage() {
	how := t.pick("end", "", "fails=1s", "fails=4s", "completes=1s", "completes=3s", "rejected", "unready")
	t.addStep("image %s prepare=%s stop=%s %s", t.pick("image", "a", "b"), t.pick("prepare", "1s", "4s"),
		t.pick("stop", "1s", "10s", "70s"), how)
}

// next generates the next step.
func (t *storyGenerator) next() {
	commands := []string{"wait", "image", "join", "clock", "leader"}
	if len(t.nodes) > 0 {
		commands = append(commands, "node")
	}
	if t.service != nil {
		commands = append(commands, "edit", "edit", "remove")
		if t.service.GetPreviousSpec() != nil && !model.IsJob(t.service.GetSpec()) {
			commands = append(commands, "rollback")
		}
		if t.rollout().GetPaused() {
			commands = append(commands, "resume")
		}
		if rollout.Active(t.rollout()) {
			commands = append(commands, "pause")
		}
		if rollout.Promotable(t.rollout()) {
			commands = append(commands, "promote")
		}
		if t.mode == "replicated" && len(t.tasks) > 0 && len(t.nodes) > 0 {
			commands = append(commands, "move", "evict")
		}
	}
	refusable := slices.IndexFunc(t.tasks, func(task *api.Task) bool {
		return workload.OverlapsByDefault(task) && task.GetNodeId() != "" && task.GetStatus().GetState() < api.TaskState_RUNNING
	})
	if refusable >= 0 && rapid.Bool().Draw(t.T, "refuse") {
		t.addStep("refuse %s memory", t.names[t.tasks[refusable].GetId()])
	}
	t.addStep("wait 1ms") // no two things happen at one instant
	switch command := t.pick("command", commands...); command {
	case "wait":
		t.addStep("wait %s", t.pick("time", "1s", "2s", "5s", "20s"))
	case "clock", "leader":
		t.addStep("%s %s", command, t.pick("step", "-26h", "-1h", "-3s", "0s", "2s", "1h"))
	case "image":
		t.anImage()
	case "join":
		if id := t.pick("joins", "n1", "n2", "n3", "n4"); t.nodes[id] == nil {
			t.addStep("nodes %s", id)
		}
	case "node":
		id := t.pick("node", slices.Sorted(maps.Keys(t.nodes))...)
		t.addStep("node %s %s", id, t.pick("change", "down", "down", "held", "crashed", "restarted", "expired", "ready", "ready", "unknown",
			"skep.drain= drain", "skep.drain=paced drain", "skep.drain=paced drain", "pause", "active", "deaf", "hears", "gone", "x=1", "x=2"))
	case "move":
		task := t.tasks[rapid.IntRange(0, len(t.tasks)-1).Draw(t.T, "task")]
		if target := t.pick("target", append(slices.Sorted(maps.Keys(t.nodes)), workload.AnyNode)...); workload.Ready(task) {
			t.addStep("move %s %s", t.names[task.GetId()], target)
		}
	case "evict":
		task := t.tasks[rapid.IntRange(0, len(t.tasks)-1).Draw(t.T, "task")]
		if task.GetNodeId() != "" && task.GetDesiredState() <= api.TaskState_RUNNING && !model.Terminal(task.GetStatus().GetState()) {
			t.addStep("evict %s", t.names[task.GetId()])
		}
	case "edit":
		var settings []string
		t.maybe(&settings, "image", "a", "b")
		if t.mode == "replicated" || t.mode == "job" {
			settings = append(settings, t.size())
		}
		if rapid.Bool().Draw(t.T, "force") {
			settings = append(settings, "force")
		}
		t.maybe(&settings, "constraint", "node.labels.x==1", "node.labels.x!=2")
		t.maybe(&settings, "restart.attempts", "0", "1")
		t.maybe(&settings, "update.order", "start-first", "stop-first")
		t.addStep("edit %s", strings.Join(settings, " "))
	case "rollback", "pause", "resume", "remove", "promote":
		t.addStep("%s", command)
	}
}

// end lets all be well, or as well as can be beside nodes that stay as they are, and
// looks at what comes of it.
func (t *storyGenerator) end() {
	how := ""
	if t.mode == "job" || t.mode == "globaljob" {
		how = "completes=1s"
	}
	for _, name := range []string{"a", "b"} {
		t.addStep("image %s %s", name, how)
	}
	healed := rapid.Bool().Draw(t.T, "healed")
	if healed {
		if len(t.nodes) == 0 {
			t.addStep("nodes n1")
		}
		for _, id := range slices.Sorted(maps.Keys(t.nodes)) {
			t.addStep("node %s ready active hears x=1", id)
		}
	}
	t.addStep("wait 50h")
	if rollout.HasCanaries(t.rollout()) && t.rollout().GetPaused() { // they would stay beside the old tasks
		t.addStep("resume")
		t.addStep("wait 50h")
	}
	if rollout.Promotable(t.rollout()) {
		t.addStep("promote")
		t.addStep("wait 50h")
	}
	if code := t.rollout().GetWaiting().GetCode(); code == skepv1.RolloutWait_CODE_AVAILABILITY || code == skepv1.RolloutWait_CODE_FAILED_SLOTS {
		t.addStep("force")
		t.addStep("wait 50h")
	}
	for id, at := range t.nodeAt {
		if !at.IsZero() {
			t.broken("node %s wakes at %v, after all has happened", id, at.Sub(t.start))
		}
	}
	k := newWork(t.view(), t.own())
	retrying := !healed && slices.ContainsFunc(k.tasks, k.displacedLive) // a move to a node that does nothing times out again and again
	if at := t.agentsWake(); !t.wake.IsZero() && !retrying || !at.IsZero() {
		t.broken("decisions at %v and actions at %v, after all has happened", t.wake.Sub(t.start), at.Sub(t.start))
	}
	if healed {
		t.checkWanted()
	}
}

// checkWanted holds a swarm at rest, all nodes of which are well, against what its
// service asks for.
func (t *storyGenerator) checkWanted() {
	if t.service == nil {
		if len(t.tasks) > 0 {
			t.broken("left by the service: %v", t.tasks)
		}
		return
	}
	k := newWork(t.view(), t.own())
	gaveUp := false // a slot may be given up: it is empty, or keeps its old task
	has := make(map[string]bool)
	for _, i := range k.tasks {
		if r := i.GetSpec().GetRestart(); r != nil && (r.GetCondition() != api.RestartPolicy_ANY || r.GetMaxAttempts() > 0) {
			gaveUp = true
		}
		switch {
		case model.IsJob(t.service.GetSpec()) && completedTask(i):
			has[t.place(i.Task)] = true
		case i.stopped():
		case workload.Moves(i.Task) != "" && i.heldBack() && workload.MinReady(t.service.GetSpec().GetAnnotations()) > 0:
		case i.live() && i.GetDesiredState() == api.TaskState_RUNNING && i.GetStatus().GetState() == api.TaskState_RUNNING &&
			!model.IsJob(t.service.GetSpec()):
			if has[t.place(i.Task)] {
				t.broken("%s has two tasks, at rest", t.place(i.Task))
			}
			has[t.place(i.Task)] = true
		default:
			t.broken("at rest with %v", i.Task)
		}
	}
	if r := t.service.GetSpec().GetTask().GetRestart(); r != nil && (r.GetCondition() != api.RestartPolicy_ANY || r.GetMaxAttempts() > 0) {
		gaveUp = true
	}
	if want := t.wanted(); len(has) > want && !model.IsJob(t.service.GetSpec()) || len(has) < want && !gaveUp {
		t.broken("has %d tasks, wants %d", len(has), want)
	}
	switch state := t.service.GetUpdateStatus().GetState(); state {
	case api.UpdateStatus_PAUSED, api.UpdateStatus_ROLLBACK_PAUSED:
		return
	case api.UpdateStatus_UPDATING, api.UpdateStatus_ROLLBACK_STARTED:
		if t.wanted() > 0 {
			t.broken("the update does not end: %v", t.service.GetUpdateStatus())
		}
	case api.UpdateStatus_UNKNOWN, api.UpdateStatus_COMPLETED, api.UpdateStatus_ROLLBACK_COMPLETED:
	}
	for _, i := range k.tasks {
		if i.live() && !i.stopped() && k.dirty(i) && !gaveUp {
			t.broken("not updated: %v", i.Task)
		}
	}
}

// wanted is the number of tasks that the service wants, on nodes that are all well.
func (t *storyGenerator) wanted() int {
	spec := t.service.GetSpec()
	if t.byNode() {
		return len(t.nodes)
	}
	return int(spec.GetReplicated().GetReplicas() + spec.GetReplicatedJob().GetTotalCompletions())
}
