package lifecycle

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"text/template"
	"text/template/parse"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// TemplateNode is the node data that is available to templates.
type TemplateNode struct {
	ID, Hostname string
	Platform     struct{ Architecture, OS string }
}

// templateData is the dot of a template.
type templateData struct {
	Service struct {
		ID, Name string
		Labels   map[string]string
	}
	Node TemplateNode
	Task struct{ ID, Name, Slot string }
}

// maxExpanded bounds the text that one template can grow to.
const maxExpanded = 1 << 20

// limited is a writer that fails beyond maxExpanded bytes.
type limited struct{ strings.Builder }

// Write appends p or fails.
func (l *limited) Write(p []byte) (int, error) {
	if l.Len()+len(p) > maxExpanded {
		return 0, errTooLong()
	}
	return l.Builder.Write(p)
}

// parseTemplate parses a template that may call the functions in more as well as the common ones. The result must be
// executed only once.
func parseTemplate(text string, more map[string]texter) (*template.Template, error) {
	t, err := template.New("expansion").Option("missingkey=error").Funcs((&growth{left: maxMade}).funcs(more)).Parse(text)
	if err != nil {
		return nil, err
	}
	if endless(t.Root, 0) {
		return nil, errEndless
	}
	return t, nil
}

var errEndless = errors.New("template: expansion: range is for fields only, at most two ranges can be nested, " +
	"and templates cannot call templates")

func expandWith(text string, data templateData, more map[string]texter) (string, error) {
	if !strings.Contains(text, "{{") {
		return text, nil
	}
	t, err := parseTemplate(text, more)
	if err != nil {
		return "", err
	}
	return execute(t, data)
}

func execute(t *template.Template, data templateData) (string, error) {
	var out limited
	if err := t.Execute(&out, data); err != nil {
		return "", err
	}
	return out.String(), nil
}

// maxRanges is the maximum nesting depth of range actions. A service can have thousands of labels.
const maxRanges = 2

// endless reports whether a template could run for an unbounded time: "range 1000000000000", deeply nested ranges, or
// template calls, which could recurse. ranges is the number of range actions that enclose list.
func endless(list *parse.ListNode, ranges int) bool {
	if list == nil {
		return false
	}
	return slices.ContainsFunc(list.Nodes, func(node parse.Node) bool {
		switch n := node.(type) {
		case *parse.TemplateNode:
			return true
		case *parse.RangeNode:
			return len(n.Pipe.Cmds) != 1 || len(n.Pipe.Cmds[0].Args) != 1 || n.Pipe.Cmds[0].Args[0].Type() != parse.NodeField ||
				ranges == maxRanges || endless(n.List, ranges+1) || endless(n.ElseList, ranges)
		case *parse.IfNode:
			return endless(n.List, ranges) || endless(n.ElseList, ranges)
		case *parse.WithNode:
			return endless(n.List, ranges) || endless(n.ElseList, ranges)
		default:
			return false
		}
	})
}

// SlotZeroLabel marks a task in the first slot of a replicated job. Its record is otherwise like that of a global job's
// task, which has no slot.
const SlotZeroLabel = "skep.slot-zero"

func isSlotZero(task *api.Task) bool { return task.GetAnnotations().GetLabels()[SlotZeroLabel] != "" }

// dataOf returns the dot of a task's templates.
func dataOf(task *api.Task, node TemplateNode) templateData {
	var data templateData
	data.Service.ID, data.Service.Name = task.GetServiceId(), task.GetServiceAnnotations().GetName()
	data.Service.Labels = task.GetServiceAnnotations().GetLabels()
	data.Node = node
	data.Task.ID, data.Task.Name, data.Task.Slot = task.GetId(), model.TaskName(task), node.ID
	if task.GetSlot() != 0 || isSlotZero(task) {
		data.Task.Slot = fmt.Sprint(task.GetSlot())
	}
	return data
}

// Expand returns the container spec of a task with the templates in its environment,
// mounts and host name expanded. The task is not changed.
func Expand(task *api.Task, node TemplateNode) (*api.ContainerSpec, error) {
	data := dataOf(task, node)
	spec := proto.CloneOf(task.GetSpec().GetContainer())
	if spec == nil {
		return nil, fmt.Errorf("task %s has no container spec", task.GetId())
	}
	// The volumes of slot 0 have always been named after the node, and managers and older workers must agree on them.
	ofVolumes := data
	if task.GetSlot() == 0 {
		ofVolumes.Task.Slot = node.ID
	}
	with := func(data templateData) texter {
		return func(text string) (string, error) { return expandWith(text, data, nil) }
	}
	err := eachTemplate(spec, with(data), with(ofVolumes))
	if err != nil {
		return nil, err
	}
	return spec, nil
}

// CheckTemplates executes the templates in a container spec with empty values, to report syntax errors and unknown
// fields when a service is created instead of on every node.
func CheckTemplates(spec *api.ContainerSpec) error {
	check := func(text string) (string, error) {
		if !strings.Contains(text, "{{") {
			return text, nil
		}
		t, err := parseTemplate(text, nil)
		if err != nil {
			return "", err
		}
		return execute(t.Option("missingkey=zero"), templateData{}) // the service may have the label
	}
	return eachTemplate(proto.CloneOf(spec), check, check)
}

// eachTemplate replaces every string in a container spec that may be a template with the result of f, or in the mount
// of a volume with that of inVolume.
func eachTemplate(spec *api.ContainerSpec, f, inVolume texter) error {
	for i, env := range spec.GetEnv() {
		name, value, ok := strings.Cut(env, "=")
		if !ok {
			continue
		}
		expanded, err := f(value)
		if err != nil {
			return fmt.Errorf("expanding env failed: expanding env %q: %w", env, err)
		}
		spec.Env[i] = name + "=" + expanded
	}
	if spec.GetHostname() != "" {
		expanded, err := f(spec.GetHostname())
		if err != nil {
			return fmt.Errorf("expanding hostname failed: %w", err)
		}
		spec.Hostname = expanded
	}
	for _, mount := range spec.GetMounts() {
		expand := f
		if mount.GetType() == api.Mount_VOLUME || mount.GetType() == api.Mount_CLUSTER {
			expand = inVolume
		}
		if err := eachMountTemplate(mount, expand); err != nil {
			return fmt.Errorf("expanding mounts failed: %w", err)
		}
	}
	return nil
}

func eachMountTemplate(mount *api.Mount, f func(string) (string, error)) error {
	source, err := f(mount.GetSource())
	if err != nil {
		return fmt.Errorf("expanding mount source %q: %w", mount.GetSource(), err)
	}
	target, err := f(mount.GetTarget())
	if err != nil {
		return fmt.Errorf("expanding mount target %q: %w", mount.GetTarget(), err)
	}
	mount.Source, mount.Target = source, target
	for _, m := range []map[string]string{mount.GetVolumeOptions().GetLabels(), mount.GetVolumeOptions().GetDriverConfig().GetOptions()} {
		for _, k := range slices.Sorted(maps.Keys(m)) {
			m[k], err = f(m[k])
			if err != nil {
				return fmt.Errorf("expanding volume option %q: %w", k, err)
			}
		}
	}
	return nil
}
