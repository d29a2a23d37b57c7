package agent

import (
	"encoding/json"
	"fmt"
	"path"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// confined returns the directories that the sources of a task's mounts must be in, by target.
func (w *worker) confined(task *api.Task) (map[string]string, error) {
	within := map[string]string{}
	text := task.GetAnnotations().GetLabels()[model.ConfinedLabel]
	if text == "" {
		return within, nil
	}
	spec, err := lifecycle.Expand(task, w.templateNode())
	if err != nil {
		return nil, err
	}
	var dirs []string
	if json.Unmarshal([]byte(text), &dirs) != nil || len(dirs) != len(spec.GetMounts()) {
		return nil, fmt.Errorf("label %s does not match the mounts of the task: %s", model.ConfinedLabel, text)
	}
	for i, m := range spec.GetMounts() {
		within[path.Clean(m.GetTarget())] = dirs[i]
	}
	return within, nil
}
