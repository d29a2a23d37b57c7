package servicecmd

import (
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func TestTaskRowsShowProgress(t *testing.T) {
	const progress = "preparing: copying from another node: 6MB of 30MB of the image are here"
	rows := taskRows([]swarm.Task{{Status: swarm.TaskStatus{State: swarm.TaskStatePreparing, Message: progress}}}, names{})
	if !slices.Contains(rows[0], progress) {
		t.Errorf("%q", rows)
	}
}

func TestFailureBeforeACompletionIsNotShown(t *testing.T) {
	const failed, complete, starting = swarm.TaskStateFailed, swarm.TaskStateComplete, swarm.TaskStateStarting
	for want, newestFirst := range map[string][]swarm.TaskState{
		"":                        {complete, complete, failed},
		"failed exit 1":           {failed, complete},
		"starting":                {starting, complete, failed},
		"starting before: exit 1": {starting, failed, complete},
	} {
		var tasks []swarm.Task
		for _, state := range newestFirst {
			task := swarm.Task{ServiceID: "job", Slot: 1, DesiredState: swarm.TaskStateShutdown, Status: swarm.TaskStatus{State: state}}
			if state == failed {
				task.Status.Err = "exit 1"
			}
			tasks = append(tasks, task)
		}
		got := ""
		for _, task := range current(tasks) {
			got += strings.TrimSpace(string(task.Status.State) + " " + task.Status.Err)
		}
		if got != want {
			t.Errorf("%v: got %q, want %q", newestFirst, got, want)
		}
	}
}
