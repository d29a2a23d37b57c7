package volumes_test

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/golden"
)

// TestStories runs the scripts of testdata, each on a swarm that protects by default and has the nodes n1 to n3. A SLOT is
// SERVICE.NUMBER. The commands:
//
//	service NAME MOUNT… [key=value…]  creates or updates a service; see specOf
//	remove NAME                       removes a service and its tasks
//	start SLOT NODE                   replaces the task of a slot by one that claims its volumes there
//	stop SLOT                         removes the task of a slot
//	down NODE, up NODE                changes the state of a node
//	remove-node NODE
//	rejoin NODE                       the host of a removed node joins with the ID NODE-new, and reports its volumes
//	restore SLOT NODE                 completes a restore of the slot's volumes, whose node is lost
//	found NODE VOLUME                 the node reports a volume with files that no task has created
//	assign SLOT NODE, release SLOT, dismiss SLOT
//	move SLOT NODE                    stops the tasks on the slot's node, and completes a move of its volumes
//	restore-state                     marks the records as those of a restored state
//	report NODE…                      the nodes report their volumes
//	rm VOLUME                         forgets a volume that has been deleted on all nodes
//	ls                                the copies, and the findings
//	plan NAME MOUNT… [key=value…]     the refusal, the warnings and the note for a service
//	locate SLOT…                      where the next task of each slot goes
//	resolve NAME                      the slot that the name of a volume stands for
func TestStories(t *testing.T) {
	golden.Stories(t, func(t *testing.T) golden.Executor {
		t.Helper()
		w := newWorld(t)
		return func(_ int, words []string) []string { return w.run(words[0], words[1:]) }
	})
}

// world is a swarm's state and the volumes on its nodes.
type world struct {
	t *testing.T
	s *store.Snapshot
	// disks has the names of the volumes of each node.
	disks  map[string][]string
	serial int
}

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{t: t, s: store.Empty(), disks: map[string][]string{}}
	w.must(w.write(func(tx *store.Tx) error {
		errs := []error{volumes.SetProtection(tx, rand.Reader, true)}
		for _, name := range []string{"n1", "n2", "n3"} {
			n := node(name, name, name, api.NodeStatus_READY)
			n.Description.Engine = &api.EngineDescription{
				Labels:  map[string]string{feature.LevelLabel: fmt.Sprint(feature.LevelNewest)},
				Plugins: []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}},
			}
			errs = append(errs, tx.Create(n))
		}
		return errors.Join(errs...)
	}))
	return w
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// write commits a change, unless it fails.
func (w *world) write(change func(*store.Tx) error) error {
	w.serial++
	tx := store.Begin(w.s, uint64(w.serial), time.Unix(int64(1e9+w.serial), 0))
	if err := change(tx); err != nil {
		return err
	}
	w.s = tx.Commit(uint64(w.serial))
	return nil
}

// run executes a command, and then observes all services as the leader does.
func (w *world) run(command string, args []string) (out []string) {
	err := w.write(func(tx *store.Tx) (err error) {
		out, err = w.execute(tx, command, args)
		return err
	})
	if err != nil {
		return []string{"error: " + err.Error()}
	}
	for service := range w.s.Services() {
		w.must(w.write(func(tx *store.Tx) error {
			_, err := volumes.Observe(tx.Snapshot(), service, tx.Now()).Save(tx, rand.Reader, math.MaxInt)
			return err
		}))
	}
	return out
}

func (w *world) execute(tx *store.Tx, command string, args []string) ([]string, error) {
	s := tx.Snapshot()
	switch command {
	case "service":
		return nil, w.putService(tx, specOf(args[0], args[1:]))
	case "remove":
		id := s.IDByName(model.Services, args[0])
		return nil, errors.Join(removeTasks(tx, slices.Collect(s.TasksByService(id))), tx.Remove(model.Services, id))
	case "start":
		return w.start(tx, w.slot(args[0]), args[1])
	case "stop":
		return nil, removeTasks(tx, volumes.Tasks(s, w.slot(args[0])))
	case "down", "up":
		n := model.Clone(s.Node(args[0]))
		n.Status.State = map[string]api.NodeStatus_State{"down": api.NodeStatus_DOWN, "up": api.NodeStatus_READY}[command]
		return nil, tx.Update(n)
	case "remove-node":
		return nil, errors.Join(volumes.ReleaseNode(tx, rand.Reader, args[0]), removeTasks(tx, slices.Collect(s.TasksByNode(args[0]))),
			tx.Remove(model.Nodes, args[0]))
	case "manager":
		n := model.Clone(s.Node(args[0]))
		n.Role = api.NodeRole_MANAGER
		return nil, tx.Update(n)
	case "join":
		return nil, tx.Create(node(args[0], args[0], args[0], api.NodeStatus_READY))
	case "rejoin":
		return nil, w.rejoin(tx, args[0])
	case "restore":
		return nil, w.restore(tx, w.slot(args[0]), args[1])
	case "found":
		w.create(args[0], args[1])
		return nil, w.report(tx, args[:1])
	case "report":
		return nil, w.report(tx, args)
	case "assign":
		return assign(tx, w.slot(args[0]), s.Node(args[1]))
	case "release":
		return nil, volumes.Release(tx, rand.Reader, w.slot(args[0]))
	case "dismiss":
		return nil, volumes.Dismiss(tx, rand.Reader, w.slot(args[0]))
	case "move":
		return nil, w.move(tx, w.slot(args[0]), args[1])
	case "restore-state":
		return nil, volumes.MarkRestored(tx, rand.Reader)
	case "rm":
		return nil, cmp.Or(volumes.CheckRemoval(s, args[0]), volumes.Forget(tx, rand.Reader, args[0]))
	case "ls":
		return listCopies(s), nil
	case "plan":
		return plan(s, specOf(args[0], args[1:])), nil
	case "locate":
		return w.locate(args), nil
	case "doubt":
		return []string{cmp.Or(volumes.Doubt(s, w.slot(args[0])), "none")}, nil
	case "resolve":
		slot, err := volumes.Resolve(s, args[0])
		return []string{volumes.SlotName(slot) + " on " + slot.GetCurrent().GetHostname()}, err
	}
	w.t.Fatalf("unknown command %q", command)
	return nil, nil
}

func (w *world) slot(name string) *skepv1.Slot {
	slot, err := volumes.SlotNamed(name)
	w.must(err)
	return slot
}

// specOf reads a service. A mount is VOLUME or /DIRECTORY, optionally followed by :ro, and by :shared or :separate for the label
// skep.copies. The options are replicas=N, mode=job, on=NODE for a constraint, and skep's labels without their prefix.
func specOf(name string, words []string) *api.ServiceSpec {
	container := &api.ContainerSpec{Image: name}
	spec := &api.ServiceSpec{
		Annotations: &api.Annotations{Name: name, Labels: map[string]string{}},
		Task:        &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: container}},
		Mode:        &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
	}
	for _, word := range words {
		switch key, value, isOption := strings.Cut(word, "="); {
		case !isOption:
			container.Mounts = append(container.Mounts, mountOf(word))
		case key == "replicas":
			spec.GetReplicated().Replicas, _ = strconv.ParseUint(value, 10, 32)
		case key == "mode":
			spec.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{MaxConcurrent: 1, TotalCompletions: 1}}
		case key == "on":
			spec.Task.Placement = &api.Placement{Constraints: []string{"node.hostname==" + value}}
		default:
			spec.Annotations.Labels["skep."+key] = value
		}
	}
	return spec
}

func mountOf(word string) *api.Mount {
	parts := strings.Split(word, ":")
	m := &api.Mount{Type: api.Mount_VOLUME, Source: parts[0], Target: "/" + parts[0], Readonly: slices.Contains(parts, "ro")}
	if volumes.IsDirectory(m.GetSource()) {
		m.Type = api.Mount_BIND
	}
	if last := parts[len(parts)-1]; last == volumespec.CopiesShared || last == volumespec.CopiesSeparate {
		m.VolumeOptions = &api.Mount_VolumeOptions{Labels: map[string]string{volumespec.CopiesLabel: last}}
	}
	return m
}

func (w *world) putService(tx *store.Tx, spec *api.ServiceSpec) error {
	s := tx.Snapshot()
	if old := s.Service(s.IDByName(model.Services, spec.GetAnnotations().GetName())); old != nil {
		updated := model.Clone(old)
		updated.Spec = spec
		return tx.Update(updated)
	}
	return tx.Create(&api.Service{Id: fmt.Sprint("s", w.serial), Spec: spec})
}

func removeTasks(tx *store.Tx, tasks []*api.Task) (err error) {
	for _, t := range tasks {
		err = errors.Join(err, tx.Remove(model.Tasks, t.GetId()))
	}
	return err
}

// nextTask returns a new task of a slot, without a node.
func (w *world) nextTask(slot *skepv1.Slot) *api.Task {
	service := volumes.Service(w.s, slot)
	return &api.Task{
		Id: fmt.Sprint("t", w.serial), ServiceId: service.GetId(), Slot: slot.GetSlot(), DesiredState: api.TaskState_RUNNING,
		ServiceAnnotations: service.GetSpec().GetAnnotations(), Spec: service.GetSpec().GetTask(),
		Status: &api.TaskStatus{State: api.TaskState_READY},
	}
}

// create gives a node a volume, and returns its ID.
func (w *world) create(nodeID, name string) string {
	if !slices.Contains(w.disks[nodeID], name) {
		w.disks[nodeID] = append(w.disks[nodeID], name)
	}
	return name + "@" + nodeID
}

func (w *world) start(tx *store.Tx, slot *skepv1.Slot, nodeID string) ([]string, error) {
	t := w.nextTask(slot)
	t.NodeId = nodeID
	if err := errors.Join(removeTasks(tx, volumes.Tasks(w.s, slot)), tx.Create(t)); err != nil {
		return nil, err
	}
	claimed := volumes.Mounted(t, volumes.TemplateNode(w.s.Node(nodeID)))
	for _, v := range claimed {
		v.Id = w.create(nodeID, v.GetName())
	}
	claimed = append(claimed, &skepv1.LocalVolume{Name: "/nfs"}) // the only network file system
	wait, err := volumes.Claim(tx, rand.Reader, tx.Snapshot().Task(t.GetId()), claimed)
	if err != nil || wait != "" {
		return []string{"waits: " + wait}, errors.Join(err, tx.Remove(model.Tasks, t.GetId()))
	}
	t = model.Clone(tx.Snapshot().Task(t.GetId()))
	t.Status.State = api.TaskState_RUNNING
	return nil, tx.Update(t)
}

func (w *world) report(tx *store.Tx, nodeIDs []string) (errs error) {
	for _, id := range nodeIDs {
		req := &skepv1.ReportVolumesRequest{Complete: true}
		for _, name := range w.disks[id] {
			req.Volumes = append(req.Volumes, &skepv1.LocalVolume{Name: name, Id: name + "@" + id})
		}
		update, _ := volumes.Report(tx.Snapshot(), tx.Snapshot().Node(id), req)
		_, err := update.Save(tx, rand.Reader, math.MaxInt)
		errs = errors.Join(errs, err, volumes.MarkReported(tx, rand.Reader, id))
	}
	return errs
}

func (w *world) move(tx *store.Tx, slot *skepv1.Slot, to string) error {
	from := volumes.Find(w.s, slot.GetService(), slot.GetSlot()).GetCurrent()
	t := &skepv1.VolumeTransfer{Slots: []*skepv1.Slot{slot}, FromNodeId: from.GetNodeId(), ToNodeId: to, To: to}
	for _, v := range from.GetVolumes() {
		t.Volumes = append(t.Volumes, &skepv1.TransferredVolume{Name: v.GetName(), NewId: w.create(to, v.GetName())})
		w.disks[from.GetNodeId()] = slices.DeleteFunc(w.disks[from.GetNodeId()], func(name string) bool { return name == v.GetName() })
	}
	stopped := removeTasks(tx, slices.Collect(w.s.TasksByNode(from.GetNodeId())))
	return errors.Join(stopped, volumes.Switch(tx, rand.Reader, t), w.report(tx, []string{from.GetNodeId()}))
}

func (w *world) rejoin(tx *store.Tx, host string) error {
	n, req := node(host+"-new", host, host, api.NodeStatus_READY), &skepv1.ReportVolumesRequest{Complete: true}
	w.must(tx.Create(n))
	for _, name := range w.disks[host] {
		req.Volumes = append(req.Volumes, &skepv1.LocalVolume{Name: name, Id: name + "@" + host})
	}
	update, _ := volumes.Report(tx.Snapshot(), n, req)
	_, err := update.Save(tx, rand.Reader, math.MaxInt)
	return err
}

func (w *world) restore(tx *store.Tx, slot *skepv1.Slot, to string) error {
	from := volumes.Find(w.s, slot.GetService(), slot.GetSlot()).GetCurrent()
	t := &skepv1.VolumeTransfer{
		Kind: skepv1.VolumeTransfer_RESTORE, Slots: []*skepv1.Slot{slot}, FromNodeId: from.GetNodeId(), FromLost: true, ToNodeId: to, To: to,
	}
	for _, v := range from.GetVolumes() {
		t.Volumes = append(t.Volumes, &skepv1.TransferredVolume{Name: v.GetName(), NewId: w.create(to, v.GetName())})
	}
	return volumes.Switch(tx, rand.Reader, t)
}

func (w *world) locate(slots []string) (out []string) {
	for _, name := range slots {
		at := volumes.Locate(w.s, w.nextTask(w.slot(name)))
		text := "any node"
		switch {
		case at.Held != "" || at.Undecided != "":
			text = "waits: " + cmp.Or(at.Held, at.Undecided)
		case at.NodeID != "" && at.Required:
			text = "only " + at.Hostname
		case at.NodeID != "":
			text = "preferably " + at.Hostname
		case len(at.Avoid) > 0:
			text += " but " + strings.Join(at.Avoid, ", ")
		}
		out = append(out, name+": "+text)
	}
	return out
}

func assign(tx *store.Tx, slot *skepv1.Slot, n *api.Node) (out []string, _ error) {
	result, err := volumes.Assign(tx, rand.Reader, slot, n)
	if len(result.Switched) > 0 {
		out = append(out, "switched: "+strings.Join(result.Switched, ", "))
	}
	if len(result.Separated) > 0 {
		out = append(out, "separated: "+strings.Join(result.Separated, ", "))
	}
	return out, err
}

func listCopies(s *store.Snapshot) (out []string) {
	for _, c := range volumes.Copies(s, "") {
		words := []string{c.GetVolume(), c.GetHostname(), strings.ToLower(c.GetRole().String())}
		for _, u := range c.GetConsumers() {
			if name := volumes.SlotName(u); u.GetFormer() {
				words = append(words, "("+name+")")
			} else {
				words = append(words, name)
			}
		}
		out = append(out, strings.Join(words, " "))
	}
	kinds := map[volumes.FindingKind]string{
		volumes.Split: "split", volumes.KeptApart: "kept apart", volumes.Replicated: "replicated",
		volumes.ReplicatedAndUsed: "replicated and used", volumes.Unused: "unused", volumes.Unmounted: "unmounted",
		volumes.Rejoined: "rejoined",
	}
	for _, f := range volumes.Findings(s) {
		out = append(out, fmt.Sprintf("finding: %s: %s on %s, other copy on %s", kinds[f.Kind], volumes.SlotName(f.Slot), f.Node, f.OtherNode))
	}
	return out
}

func plan(s *store.Snapshot, spec *api.ServiceSpec) []string {
	if why := volumes.CopiesFault(spec); why != "" {
		return []string{"refused: " + why}
	}
	old := s.Service(s.IDByName(model.Services, spec.GetAnnotations().GetName())).GetSpec()
	out := volumes.Warnings(s, old, spec)
	if note := volumes.ReplicasNote(s, old, spec); note != "" {
		out = append(out, "note: "+note)
	}
	return out
}
