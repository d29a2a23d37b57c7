package clustervol

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// placement is a pending task of db.1, the volumes v and w of group g, and the nodes a and b.
type placement struct {
	task   *api.Task
	v, w   *api.Volume
	a, b   *api.Node
	others []*api.Task
}

func (p *placement) mount() *api.Mount { return p.task.GetSpec().GetContainer().GetMounts()[0] }

func (p *placement) mode(scope api.VolumeAccessMode_Scope, sharing api.VolumeAccessMode_Sharing) {
	p.v.Spec.AccessMode = &api.VolumeAccessMode{Scope: scope, Sharing: sharing}
}

// use runs a task of another service with a volume on node a.
func (p *placement) use(source, volume string) {
	p.others = append(p.others, testTask("other", 1, source, "a", volume))
}

func own(v *api.Volume, slot string) { setNote(v, slotKey, slot) }

func TestRequest(t *testing.T) {
	const single, multi = api.VolumeAccessMode_SINGLE_NODE, api.VolumeAccessMode_MULTI_NODE
	for name, c := range map[string]struct {
		edit func(*placement)
		// want is a part of the refusal, or the results on a and b: a volume, with ! if the task is fenced, or the reason.
		want string
	}{
		"free":      {func(*placement) {}, "v! | v!"},
		"missing":   {func(p *placement) { p.mount().Source = "x" }, "x does not exist"},
		"paused":    {func(p *placement) { p.v.Spec.Availability = api.VolumeSpec_PAUSE }, "has the availability pause"},
		"failing":   {func(p *placement) { p.v.VolumeInfo = nil; setNote(p.v, errorKey, "quota") }, "is not created yet: quota"},
		"read-only": {func(p *placement) { p.mode(multi, api.VolumeAccessMode_READ_ONLY) }, "is read-only"},
		"no driver": {func(p *placement) { p.b.Description.CsiInfo = nil }, "v! | " + NoDriver.String()},
		"Docker":    {func(p *placement) { p.b.Description.Engine = new(api.EngineDescription) }, "v! | " + NoDriver.String()},
		"topology": {
			func(p *placement) {
				p.v.VolumeInfo.AccessibleTopology = []*api.Topology{{Segments: map[string]string{"zone": "b"}}}
			},
			OutsideTopology.String() + " | v!",
		},
		"limit": {
			func(p *placement) { p.use("w", "w"); p.a.Description.CsiInfo[0].MaxVolumesPerNode = 1 }, TooManyVolumes.String() + " | v!",
		},
		"in use":             {func(p *placement) { p.use("v", "v") }, "is in use by task other1a"},
		"in use, node down":  {func(p *placement) { p.use("v", "v"); p.a.Status.State = api.NodeStatus_DOWN }, "is in use"},
		"shared on one node": {func(p *placement) { p.use("v", "v"); p.mode(single, api.VolumeAccessMode_ALL) }, "v! | " + OnAnotherNode.String()},
		"shared":             {func(p *placement) { p.use("v", "v"); p.mode(multi, api.VolumeAccessMode_ALL) }, "v | v"},
		"second writer":      {func(p *placement) { p.use("v", "v"); p.mode(multi, api.VolumeAccessMode_ONE_WRITER) }, "is in use"},
		"first writer":       {func(p *placement) { p.mode(multi, api.VolumeAccessMode_ONE_WRITER) }, "v! | v!"},
		"reader": {
			func(p *placement) {
				p.use("v", "v")
				p.mode(multi, api.VolumeAccessMode_ONE_WRITER)
				p.mount().Readonly = true
			}, "v | v",
		},
		"lease expired": {
			func(p *placement) {
				p.use("v", "v")
				p.a.Status = &api.NodeStatus{State: api.NodeStatus_DOWN, Message: nodespec.LeasesOver}
			}, "v! | v!",
		},
		"held replacement": {
			func(p *placement) {
				p.others, p.task.DesiredState = []*api.Task{testTask("db", 1, "v", "a", "v")}, api.TaskState_READY
			}, "v! | v!",
		},
		"replacement that would start": {func(p *placement) { p.others = []*api.Task{testTask("db", 1, "v", "a", "v")} }, "is in use"},

		"group":                {func(p *placement) { p.mount().Source = "group:g"; p.use("group:g", "v") }, "w! | w!"},
		"group, own volume":    {func(p *placement) { p.mount().Source = "group:g"; own(p.w, "db.1") }, "w! | w!"},
		"group, own is in use": {func(p *placement) { p.mount().Source = "group:g"; own(p.w, "db.1"); p.use("w", "w") }, "w is in use"},
		"group, all reserved": {
			func(p *placement) { p.mount().Source = "group:g"; own(p.v, "db.2"); own(p.w, "db.3") }, "no volume of group g is available",
		},
		"group, one-off command": {
			func(p *placement) {
				p.mount().Source = "group:g"
				p.task.ServiceAnnotations = &api.Annotations{Name: workload.OneOffPrefix("db") + "1", Labels: map[string]string{workload.RunLabel: "db"}}
				own(p.w, "db.1")
			}, "w! | w!",
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := &placement{
				task: testTask("db", 1, "v", "", ""), a: testNode("a"), b: testNode("b"),
				v: testVolume("v", single, api.VolumeAccessMode_NONE), w: testVolume("w", single, api.VolumeAccessMode_NONE),
			}
			c.edit(p)
			pool := NewPool(func(id string) *api.Node { return map[string]*api.Node{"a": p.a, "b": p.b}[id] })
			pool.SetVolume("v", p.v)
			pool.SetVolume("w", p.w)
			for _, other := range p.others {
				pool.AddTask(other)
			}
			r := pool.Request(p.task)
			if r.Refusal != "" {
				if !strings.Contains(r.Refusal, c.want) {
					t.Errorf("refused with %q, want %q", r.Refusal, c.want)
				}
				return
			}
			var got []string
			for _, n := range []*api.Node{p.a, p.b} {
				var fit Fit
				switch p.task.Volumes, fit = r.On(n); {
				case fit != Fits:
					got = append(got, fit.String())
				case pool.Fenced(p.task):
					got = append(got, p.task.GetVolumes()[0].GetId()+"!")
				default:
					got = append(got, p.task.GetVolumes()[0].GetId())
				}
			}
			if got := strings.Join(got, " | "); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestSlotIsRecordedWithTheFirstAttachment(t *testing.T) {
	w := newWorld()
	w.tasks["a"] = testTask("DB", 2, "group:g", "a", "v")
	if w.decide(); note(w.volume, slotKey) != "db.2" || StatusOn(w.volume, "a") == nil {
		t.Errorf("volume %v", w.volume)
	}
}
