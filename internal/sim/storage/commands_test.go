package storage

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	random "math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/placement"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/sequence"
	"github.com/skep-dev/skep/internal/sim/slow"
)

var sequences = sequence.Flags(60)

const commandsPerSequence = 30

// commandSet selects the commands of a sequence. Each set includes the earlier ones.
type commandSet int

const (
	basicSet commandSet = iota
	extraSet
	standbySet
	lastCopySet
)

// TestRandomVolumes checks the rules of volumes under random commands and faults. SKEP_SEED selects the sequences.
func TestRandomVolumes(t *testing.T) {
	sequences.Reduced(slow.Pick(1, 2)).Run(t, func(t *testing.T, seed, n uint64, counts map[string]int) {
		t.Helper()
		playWith(t, seed, n, counts, []commandSet{extraSet, lastCopySet}[n%2])
	})
}

// TestFoundSequences repeats sequences that have shown a fault. They depend on the list of commands, and so keep the
// set that they had.
func TestFoundSequences(t *testing.T) {
	slow.Skip(t)
	// Status advised a release to a task of a paused update, for a volume that its service no longer mounted.
	playWith(t, 1798854820, 16006, map[string]int{}, extraSet)
	// Status named a removed node as if it were its replacement, which has the same name.
	playWith(t, 1798854820, 44163, map[string]int{}, standbySet)
	// A service stopped using a volume during its move, and the record kept naming the old node.
	playWith(t, 1798854820, 49342, map[string]int{}, extraSet)
	// Status called the copy on which a former writer ran one that it had left.
	playWith(t, 1798854820, 49276, map[string]int{}, extraSet)
	playWith(t, 1798854820, 4664, map[string]int{}, extraSet)
	playWith(t, 1798854820, 30428, map[string]int{}, extraSet)
	// A copy that one replica still wrote to was listed as lost, once another one had left it.
	playWith(t, 1798907980, 7478, map[string]int{}, extraSet)
	// One volume of a standby failed over, and then the other.
	playWith(t, 1798854820, 6869, map[string]int{}, standbySet)
	// A service that waited for a choice of copy after a state restore was scaled, and started empty.
	playWith(t, 20270112, 1819, map[string]int{}, standbySet)
	// A restored state held a task that had started, and an update replaced its successor again and again.
	playSequence(t, 202612350001, 5, map[string]int{})
	// In a restored state, a reader that had become a writer kept a copy that had been moved since.
	playSequence(t, 202612351022, 812, map[string]int{})
	// The node that a restored state named was removed before the one that the volume had moved to reported.
	playSequence(t, 202612353000, 1789, map[string]int{})
	playSequence(t, 202612353012, 1609, map[string]int{})
	// After the loss of the state, data that a further replica had mounted was taken for the files of its image.
	playSequence(t, 202612354000, 2234, map[string]int{})
	playSequence(t, 202612354100, 1532, map[string]int{})
	// A service became protected while its update to a read-only mount waited, and followed another one's failover.
	playSequence(t, 202612356005, 1005, map[string]int{})
	// A job created the deleted volume of a service that had been removed and created again.
	playSequence(t, 202612360018, 1512, map[string]int{})
	// A former writer only read an empty copy on another node, and a new service followed it there.
	playSequence(t, 202612560000, 1906, map[string]int{})
	// A move began before all nodes had reported to a restored state, and took an outdated copy.
	playSequence(t, 202612760021, 1766, map[string]int{})
	// A former writer that only read lost its data with a node, and status no longer named its separate copy.
	playSequence(t, 202612760031, 192, map[string]int{})
	// A reader followed another service to a third node during its move, which then switched that node's users too.
	playSequence(t, 1798701905, 24899, map[string]int{})
	// A protected service followed an unprotected one to an empty copy, instead of taking over a removed service's data.
	playSequence(t, 1798732243, 9738, map[string]int{})
	// Only a reader was left to choose between the copies of a shared volume, and its choice did not move the home.
	playWith(t, 20270101, 689, map[string]int{}, extraSet)
	// A moved reader became a writer while an extra replica wrote to its copy, and started empty on another node.
	playWith(t, 20270101, 1770, map[string]int{}, extraSet)
	// The choice for a job that had become a writer did not count, and one for a shared volume left its writer behind.
	playWith(t, 20270101, 925, map[string]int{}, extraSet)
	playWith(t, 20270101, 3502, map[string]int{}, extraSet)
	// After a state restore, an extra replica mounted the data before its node reported, and a protected task started empty.
	playWith(t, 20270104, 804, map[string]int{}, extraSet)
	playWith(t, 20270107, 5576, map[string]int{}, extraSet) // and then moved it
	// A task of an earlier revision waited because of a label that its service no longer had.
	playWith(t, 20270102, 682, map[string]int{}, extraSet)
	// A writer that failed over took the home from a job that shared the volume.
	playWith(t, 20270101, 1213, map[string]int{}, extraSet)
	// Status named the wrong node for a slot whose volumes were apart, and advised a release that was refused.
	playWith(t, 20270104, 180, map[string]int{}, extraSet)
	playWith(t, 20270104, 670, map[string]int{}, extraSet)
	// Status did not name separate copies beside a home that had been deleted.
	playWith(t, 20270105, 1933, map[string]int{}, extraSet)
	playWith(t, 20270105, 3167, map[string]int{}, extraSet)
	// A reader that was assigned to the home did not stay there, or was asked again.
	playWith(t, 20270106, 551, map[string]int{}, extraSet)
	playWith(t, 20270106, 16014, map[string]int{}, extraSet)
	// Status advised a move to a removed node, a release of a running task, and a choice for a volume that was no longer mounted.
	playWith(t, 20270106, 2688, map[string]int{}, extraSet)
	playWith(t, 20270105, 4704, map[string]int{}, extraSet)
	playWith(t, 20270106, 18678, map[string]int{}, extraSet)
	// A volume became shared between the placement and the start of its replicas, which then took its data for their own files.
	playWith(t, 20270107, 9461, map[string]int{}, extraSet)
	// The assignment of a removed service took the home from services that used it.
	playWith(t, 20270107, 11819, map[string]int{}, extraSet)
	// A job ran during a move, and its completed task later bound it to the old node again.
	playWith(t, 20270108, 34367, map[string]int{}, extraSet)
	// Status advised an assignment for a volume that a removed service had unmounted, and one to a lost copy.
	playWith(t, 20270108, 47169, map[string]int{}, extraSet)
	playWith(t, 20270108, 33561, map[string]int{}, extraSet)
	// The backups of a replica passed to another one when their volume became shared.
	playWith(t, 20270108, 43582, map[string]int{}, extraSet)
	// Status advised the return to a copy that had been deleted since.
	playWith(t, 20270109, 6777, map[string]int{}, extraSet)
	// A reader claimed a copy that a restored state knew under another ID, and a new writer then ignored that data.
	playWith(t, 20270109, 15038, map[string]int{}, extraSet)
	// One replica of a stopped service got its former volume back, read-only, and dropped out of the backups without a note.
	playWith(t, 1798829581, 993, map[string]int{}, standbySet)
}

func playSequence(t *testing.T, seed, n uint64, counts map[string]int) {
	t.Helper()
	playWith(t, seed, n, counts, basicSet)
}

func playWith(t *testing.T, seed, n uint64, counts map[string]int, set commandSet) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		u := newUser(t)
		u.random, u.counts, u.set = random.New(random.NewPCG(seed, n)), counts, set
		u.play()
	})
}

// user issues the commands of one sequence.
type user struct {
	*swarm

	random *random.Rand
	counts map[string]int // of the commands that took effect
	set    commandSet
	// saved is the last backup of the state, and backups are those of volumes: by snapshot, the writes of each volume.
	saved   *store.Snapshot
	backups map[string]map[string][]int
}

func newUser(t *testing.T) *user {
	t.Helper()
	u := &user{swarm: startSwarm(t), backups: map[string]map[string][]int{}}
	u.mu.Lock()
	t.Cleanup(u.mu.Unlock)
	return u
}

func pick[T any](u *user, from ...T) T { return from[u.random.IntN(len(from))] }

func (u *user) play() {
	u.seeded = pick(u, false, true)
	u.oracle.note("seeded: %v", u.seeded)
	u.saved = pick(u, nil, u.state.View()) // which knows no volume
	u.must(u.create(serviceSpec("db", 1, pick(u, nil, u.labels()), "data")))
	u.pass(2 * time.Second)
	commands := u.commands()
	// The commands that often do not apply are tried more often.
	names := append(slices.Sorted(maps.Keys(commands)), slices.Repeat([]string{
		"add a service", "rename a service", "scale", "change mounts", "redeploy", "move", "restore", "restore", "remove a node", "delete a volume", "heal",
	}, 2)...)
	if u.set >= extraSet {
		maps.Copy(commands, u.extraCommands())
		names = append(names, slices.Repeat(slices.Sorted(maps.Keys(u.extraCommands())), 3)...)
	}
	if u.set >= standbySet {
		maps.Copy(commands, u.standbyCommands())
		names = append(names, slices.Repeat(append(slices.Sorted(maps.Keys(u.standbyCommands())), "fail over", "fail over"), 6)...)
	}
	if u.set >= lastCopySet {
		maps.Copy(commands, u.lastCopyCommands())
		names = append(names, slices.Repeat(append(slices.Sorted(maps.Keys(u.lastCopyCommands())), "follow advice", "follow advice"), 3)...)
	}
	for done := 0; done < commandsPerSequence; {
		name := pick(u, names...)
		err := commands[name]()
		if refused(err) {
			continue
		}
		u.must(err)
		u.counts[name]++
		done++
		u.pass(pick(u, 0, 0, 0, 500*time.Millisecond, time.Second, 3*time.Second, 8*time.Second, 8*time.Second, 80*time.Second))
	}
	u.counts["checks of an overdue backup"] += u.oracle.overdue
}

var errSkipped = status.Error(codes.FailedPrecondition, "the command makes no sense now")

// refused reports whether an error is one that the swarm may give a user.
func refused(err error) bool {
	return slices.Contains([]codes.Code{codes.FailedPrecondition, codes.NotFound, codes.InvalidArgument, codes.AlreadyExists, codes.Unavailable},
		status.Code(wire.ToStatus(err)))
}

func (u *user) must(err error) {
	u.Helper()
	if err != nil {
		u.Fatal(err)
	}
}

// pass lets time pass, and checks what has happened.
func (u *user) pass(d time.Duration) {
	u.Helper()
	u.sleep(d + time.Millisecond)
	if u.oracle.omission() != "" { // after its node returns, a slot keeps two tasks for five seconds
		u.sleep(6 * time.Second)
		if text := u.oracle.omission(); text != "" {
			u.oracle.fail("%s", text)
		}
	}
	u.must(u.stepBackups())
	u.must(u.stepStandbys())
	u.oracle.checkBackups()
	u.oracle.checkSlots()
	if len(u.oracle.failures) > 0 {
		for t := range u.state.View().Tasks() {
			u.oracle.note("task of %s on %q: %s, wanted %s", slotName(t), t.GetNodeId(), t.GetStatus().GetState(), t.GetDesiredState())
		}
		u.Fatalf("%s\n%s\n%v", u.oracle.failures[0], strings.Join(u.oracle.log, "\n"), volumes.Copies(u.state.View(), ""))
	}
	u.must(u.stepTransfers(u.backups))
}

func (u *user) commands() map[string]func() error {
	return map[string]func() error{
		"add a service": func() error {
			return u.create(serviceSpec(u.name(), pick[uint64](u, 1, 1, 2), u.labels(), pick(u, "data", "data", "data:ro", "logs", "own-{{.Task.Slot}}")))
		},
		"add a job":        u.addJob,
		"remove a service": func() error { return u.withService(u.remove) },
		"rename a service": func() error { return u.withService(u.rename) },
		"redeploy":         func() error { return u.edit("redeploy", func(s *api.ServiceSpec) { s.Task.ForceUpdate++ }) },
		"scale":            func() error { return u.withService(u.scale) },
		"change mounts":    u.changeMounts,
		"change label":     func() error { return u.edit("label", func(s *api.ServiceSpec) { s.Annotations.Labels = u.labels() }) },
		"change constraint": func() error {
			return u.edit("constrain", func(s *api.ServiceSpec) {
				s.Task.Placement = pick(u, nil, &api.Placement{Constraints: []string{"node.hostname==" + pick(u, u.hosts...).name}})
			})
		},
		"move":                func() error { return u.withSlot(u.move) },
		"back up":             func() error { return u.withSlot(u.backUp) },
		"restore":             func() error { return u.withSlot(u.restore) },
		"assign":              func() error { return u.withSlot(u.assign) },
		"release":             func() error { return u.withSlot(u.release) },
		"dismiss":             func() error { return u.withSlot(u.dismiss) },
		"delete a volume":     u.deleteVolume,
		"save the state":      u.saveState,
		"restore the state":   u.restoreSaved,
		"remove a node":       u.removeNode,
		"fault: node cut off": func() error { return u.onHost("cut off", func(h *host, _ *api.Node) { h.cut = true }) },
		"fault: reboot": func() error {
			return u.onHost("reboot", func(h *host, _ *api.Node) { clear(h.containers) })
		},
		"fault: drain": func() error {
			return u.onHost("drain", func(_ *host, n *api.Node) { n.Spec.Availability = api.NodeSpec_DRAIN })
		},
		"fault: election":    func() error { u.oracle.note("election"); u.unlocked(func() { u.stop(); u.lead() }); return nil },
		"fault: target full": func() error { u.oracle.note("the target is full"); u.targetFails = true; return nil },
		"heal":               u.heal,
		"hours pass":         func() error { u.oracle.note("hours pass"); u.jumped += 150 * time.Minute; return nil },
	}
}

func (u *user) extraCommands() map[string]func() error {
	return map[string]func() error{
		"label a volume": func() error {
			return u.labelVolume(pick(u, "data", "data", "logs"), pick(u, "shared", "shared", "separate", ""))
		},
		"remove a volume": func() error { return u.removeVolume(pick(u, "data", "logs")) },
		"follow advice":   u.followAdvice,
	}
}

// labelVolume sets the label skep.copies in all mounts of a volume, as a compose file does. "" removes it.
func (u *user) labelVolume(name, value string) error {
	result := errSkipped
	for _, service := range slices.SortedFunc(u.state.View().Services(), func(a, b *api.Service) int { return cmp.Compare(model.NameOf(a), model.NameOf(b)) }) {
		spec := model.Clone(service.GetSpec())
		i := slices.IndexFunc(spec.GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool { return m.GetSource() == name })
		if i < 0 {
			continue
		}
		labelMount(spec.GetTask().GetContainer().GetMounts()[i], value)
		u.sleep(0) // or the update may meet a controller's
		result = u.update("label "+name+" "+value, service, func(s *api.ServiceSpec) { s.Task = spec.GetTask() })
		if result != nil {
			break
		}
	}
	u.oracle.handOverPeriods()
	return result
}

func labelMount(m *api.Mount, value string) {
	m.VolumeOptions = nil
	if value != "" {
		m.VolumeOptions = &api.Mount_VolumeOptions{Labels: map[string]string{volumespec.CopiesLabel: value}}
	}
}

// removeVolume deletes a volume on all nodes, as control/volumemover does.
func (u *user) removeVolume(name string) error {
	s := u.state.View()
	if err := volumes.CheckRemoval(s, name); err != nil {
		return err
	}
	busy := slices.ContainsFunc(u.hosts, func(h *host) bool { return !h.cut && len(h.users(name)) > 0 })
	if busy || slices.ContainsFunc(transfers.List(s), func(t *skepv1.VolumeTransfer) bool { return slices.Contains(transfers.Names(t), name) }) {
		return errSkipped
	}
	u.oracle.note("remove volume %s", name)
	u.oracle.forget(name)
	for _, h := range u.hosts {
		if !h.cut && s.Node(h.id) != nil {
			delete(h.disks, name)
			h.changed()
		}
	}
	for _, b := range standby.Holding(s, name) { // which the command lists
		u.oracle.discard(u.sealed[b.GetId()].writes[name])
	}
	return u.write(func(tx *store.Tx) error {
		return errors.Join(volumes.Forget(tx, rand.Reader, name), standby.Forget(tx, rand.Reader, name))
	})
}

func (u *user) sleep(d time.Duration) {
	u.unlocked(func() { time.Sleep(d); synctest.Wait() })
}

func (u *user) restoreTo(saved *store.Snapshot) { u.unlocked(func() { u.restoreState(saved) }) }

// unlocked runs f while the agents may work.
func (u *user) unlocked(f func()) {
	u.mu.Unlock()
	defer u.mu.Lock()
	f()
}

func (u *user) name() string { return pick(u, "db", "web", "app") }

func (u *user) labels() map[string]string {
	return pick(u, nil, nil, nil, map[string]string{volumespec.StayLabel: "true"}, map[string]string{volumespec.StayLabel: "false"},
		map[string]string{volumespec.BackupLabel: hourly}, map[string]string{volumespec.BackupLabel: hourly, volumespec.StayLabel: "true"})
}

// serviceSpec returns a replicated service. Its mounts are NAME, optionally followed by :ro and by :shared.
func serviceSpec(name string, replicas uint64, labels map[string]string, mounts ...string) *api.ServiceSpec {
	c := &api.ContainerSpec{Image: "app:1", Env: []string{"NAME=" + name}}
	for _, m := range mounts {
		m, shared := strings.CutSuffix(m, ":shared")
		source, readOnly := strings.CutSuffix(m, ":ro")
		c.Mounts = append(c.Mounts, &api.Mount{Type: api.Mount_VOLUME, Source: source, Target: "/" + source[:3], Readonly: readOnly})
		if shared {
			labelMount(c.GetMounts()[len(c.GetMounts())-1], volumespec.CopiesShared)
		}
	}
	return &api.ServiceSpec{
		Annotations: &api.Annotations{Name: name, Labels: labels}, Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: c}},
		Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: replicas}},
	}
}

func describe(spec *api.ServiceSpec) string {
	return fmt.Sprint(spec.GetAnnotations().GetName(), " x", model.Replicas(spec), " ", usesOf(&api.Task{Spec: spec.GetTask()}), " stay=", stayLabel(spec), " ",
		spec.GetTask().GetPlacement().GetConstraints())
}

func (u *user) create(spec *api.ServiceSpec) error {
	_, err := u.ops.CreateService(u.Context(), &api.CreateServiceRequest{Spec: spec})
	if err == nil {
		u.oracle.note("create %s", describe(spec))
		u.oracle.specChanged()
	}
	return err
}

func (u *user) addJob() error {
	spec := serviceSpec("job", 0, nil, pick(u, "data", "data:ro"))
	spec.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{MaxConcurrent: 1, TotalCompletions: 1}}
	return u.create(spec)
}

func (u *user) withService(f func(*api.Service) error) error {
	s := u.state.View()
	if service := s.Service(s.IDByName(model.Services, pick(u, "db", "db", "web", "app", "job"))); service != nil {
		return f(service)
	}
	return errSkipped
}

func (u *user) update(what string, service *api.Service, change func(*api.ServiceSpec)) error {
	spec := model.Clone(service.GetSpec())
	change(spec)
	_, err := u.ops.UpdateService(u.Context(), &api.UpdateServiceRequest{
		ServiceId: service.GetId(), ServiceVersion: u.state.View().Service(service.GetId()).GetMeta().GetVersion(), Spec: spec,
	})
	if err == nil {
		u.oracle.note("%s %s", what, describe(spec))
		u.oracle.specChanged()
	} else if status.Code(err) == codes.Unknown || status.Code(err) == codes.Aborted { // a controller has written meanwhile
		return errSkipped
	}
	return err
}

func (u *user) edit(what string, change func(*api.ServiceSpec)) error {
	return u.withService(func(service *api.Service) error { return u.update(what, service, change) })
}

func (u *user) scale(service *api.Service) error {
	if model.IsJob(service.GetSpec()) {
		return errSkipped
	}
	return u.update("scale", service, func(s *api.ServiceSpec) { s.GetReplicated().Replicas = pick[uint64](u, 0, 1, 1, 1, 2) })
}

func (u *user) changeMounts() error {
	mounts := pick(u, []string{"data"}, []string{"data"}, []string{"data", "logs"}, []string{"logs", "data:ro"}, []string{"logs"}, nil)
	return u.edit("mount", func(s *api.ServiceSpec) {
		s.GetTask().GetContainer().Mounts = serviceSpec("", 0, nil, mounts...).GetTask().GetContainer().GetMounts()
	})
}

func (u *user) remove(service *api.Service) error {
	u.oracle.note("remove %s", model.NameOf(service))
	_, err := u.ops.RemoveService(u.Context(), &api.RemoveServiceRequest{ServiceId: service.GetId()})
	u.oracle.specChanged()
	return err
}

// rename does what a deployment with --prune does.
func (u *user) rename(service *api.Service) error {
	spec := model.Clone(service.GetSpec())
	spec.Annotations.Name = u.name()
	if model.IsJob(spec) || u.state.View().IDByName(model.Services, spec.GetAnnotations().GetName()) != "" {
		return errSkipped
	}
	u.must(u.remove(service))
	return u.create(spec)
}

// withSlot calls f with a slot that `skep volume ls` lists.
func (u *user) withSlot(f func(*skepv1.SlotVolumes) error) error {
	list := volumes.List(u.state.View(), "")
	if len(list) == 0 {
		return errSkipped
	}
	return f(pick(u, list...))
}

func selector(slot *skepv1.SlotVolumes, ignoreStandby bool) *skepv1.SlotSelector {
	return &skepv1.SlotSelector{Service: slot.GetService(), Slot: new(slot.GetSlot()), IgnoreStandby: ignoreStandby}
}

// namesOf returns the volumes that a slot mounts or has used.
func (u *user) namesOf(slot *skepv1.SlotVolumes) (names []string) {
	for _, m := range usesOf(&api.Task{Spec: volumes.Service(u.state.View(), slot).GetSpec().GetTask(), Slot: slot.GetSlot()}) {
		names = append(names, m.name)
	}
	for k := range u.oracle.wrote {
		if k.service == slot.GetService() && k.slot == slot.GetSlot() {
			names = append(names, k.volume)
		}
	}
	for _, c := range slices.Concat([]*skepv1.VolumeCopy{slot.GetCurrent()}, slot.GetOthers(), slot.GetUnmounted()) {
		for _, v := range c.GetVolumes() {
			names = append(names, v.GetName())
		}
	}
	return names
}

// decided notes a command by which a user has chosen the data of a slot.
func (u *user) decided(what string, slot *skepv1.SlotVolumes, err error) error {
	if err == nil {
		u.oracle.note("%s %s", what, volumes.SlotName(slot))
		for _, name := range u.namesOf(slot) {
			u.oracle.forget(name)
			u.oracle.split[name] = true
		}
	}
	return err
}

func (u *user) assign(slot *skepv1.SlotVolumes) error { return u.assignOn(slot, pick(u, u.hosts...)) }

func (u *user) assignOn(slot *skepv1.SlotVolumes, h *host) error { return u.assignWith(slot, h, false) }

func (u *user) assignWith(slot *skepv1.SlotVolumes, h *host, ignoreStandby bool) error {
	returning := volumes.FailBackVolumes(u.state.View(), slot, h.id) // which status names
	_, err := u.volumes.AssignVolumes(u.Context(), &skepv1.AssignVolumesRequest{Selector: selector(slot, ignoreStandby), Node: h.id})
	if err == nil {
		u.oracle.chose(h, append(returning, u.namesOf(slot)...))
	}
	for _, name := range u.namesOf(slot) {
		if d := h.disks[name]; err == nil && d != nil && len(transfers.List(u.state.View())) == 0 {
			d.locked = false
		}
	}
	return u.decided("assign to "+h.name, slot, err)
}

func (u *user) release(slot *skepv1.SlotVolumes) error { return u.releaseWith(slot, false) }

func (u *user) releaseWith(slot *skepv1.SlotVolumes, ignoreStandby bool) error {
	_, err := u.volumes.ReleaseVolumes(u.Context(), selector(slot, ignoreStandby))
	return u.decided("release", slot, err)
}

func (u *user) dismiss(slot *skepv1.SlotVolumes) error {
	_, err := u.volumes.DismissVolumes(u.Context(), selector(slot, false))
	for _, name := range u.namesOf(slot) {
		u.oracle.accepted[name] = true
		if u.oracle.unknown[name] { // the other copies are given up, and one may be the newest
			u.oracle.forget(name)
		}
	}
	u.oracle.note("dismiss %s", volumes.SlotName(slot))
	return err
}

func (u *user) move(slot *skepv1.SlotVolumes) error {
	t, err := transfers.New(u.state.View(), skepv1.VolumeTransfer_MOVE, slot)
	if err != nil {
		return err
	}
	return u.transfer(t)
}

func (u *user) backUp(slot *skepv1.SlotVolumes) error {
	h := u.host(slot.GetCurrent().GetNodeId())
	if h == nil || h.cut || volumes.Service(u.state.View(), slot).GetSpec().GetReplicated() == nil {
		return errSkipped
	}
	backup := map[string][]int{}
	for _, v := range slot.GetCurrent().GetVolumes() {
		if d := h.disks[v.GetName()]; d != nil && volumes.Writes(u.state.View(), slot, &skepv1.VolumeCopy{NodeId: h.id, Volumes: []*skepv1.LocalVolume{v}}) {
			backup[v.GetName()] = slices.Clone(d.writes)
		}
	}
	if len(backup) == 0 || transfers.Active(u.state.View(), slot) != nil {
		return errSkipped
	}
	u.backups[volumes.SlotName(slot)] = backup
	return nil
}

func (u *user) restore(slot *skepv1.SlotVolumes) error { return u.restoreOn(slot, "") }

// restoreOn is restore with a node for a slot that has lost its own; "" for any.
func (u *user) restoreOn(slot *skepv1.SlotVolumes, node string) error {
	s, backup := u.state.View(), u.backups[volumes.SlotName(slot)]
	t, err := transfers.New(s, skepv1.VolumeTransfer_RESTORE, slot)
	if backup == nil || err != nil {
		return errSkipped
	}
	for _, name := range slices.Sorted(maps.Keys(backup)) {
		if !slices.Contains(usesOf(&api.Task{Spec: volumes.Service(s, slot).GetSpec().GetTask(), Slot: slot.GetSlot()}), use{name: name}) {
			return errSkipped // the server refuses a volume that is not mounted
		}
		t.Volumes = append(t.Volumes, &skepv1.TransferredVolume{Name: name, BackupName: name})
	}
	t.Backup = (&skepv1.BackupLocator{Snapshot: volumes.SlotName(slot)})
	if transfers.HasSource(t) {
		t.ToNodeId, t.To = t.GetFromNodeId(), t.GetFrom()
	} else {
		t.ToNodeId, t.To = node, node
	}
	return u.transfer(t)
}

// transfer plans and begins a transfer, as control/volumemover does.
func (u *user) transfer(t *skepv1.VolumeTransfer) error {
	s := u.state.View()
	t.Id = fmt.Sprint("t", u.next())
	if err := transfers.Gather(s, t); err != nil || len(t.GetVolumes()) == 0 {
		return errSkipped
	}
	to, err := transfers.Place(s, placement.Scheduler(s, s.Tasks()), t, nil)
	if err != nil {
		return err
	}
	t.ToNodeId, t.To = to.GetId(), model.NodeName(to)
	for _, v := range t.GetVolumes() {
		if from := u.host(t.GetFromNodeId()); t.GetKind() == skepv1.VolumeTransfer_MOVE &&
			(from.disks[v.GetName()] == nil || v.GetOldId() != "" && from.disks[v.GetName()].id != v.GetOldId()) {
			return errSkipped
		}
		if from := u.host(t.GetFromNodeId()); !transfers.Relocates(t) && transfers.HasSource(t) && from.disks[v.GetName()] != nil {
			v.OldId = from.disks[v.GetName()].id
		}
		v.NewId = fmt.Sprint("v", u.next())
	}
	err = cmp.Or(transfers.Gather(s, t), u.write(func(tx *store.Tx) error { return transfers.Begin(tx, rand.Reader, t) }))
	if err == nil {
		u.oracle.note("begin the %s for %v", transfers.Title(t), t.GetSlots())
	}
	return err
}

// deleteVolume deletes a copy that no container mounts. A protected service that still exists must not start without it.
func (u *user) deleteVolume() error {
	h, name := pick(u, u.hosts...), pick(u, "data", "logs")
	if h.disks[name] == nil || h.disks[name].locked || len(h.users(name)) > 0 {
		return errSkipped
	}
	u.oracle.note("delete %s on %s", name, h.name)
	if len(h.disks[name].writes) > 0 {
		u.oracle.forget(name)
	}
	delete(h.disks, name)
	h.changed()
	u.setNode(h, func(*api.Node) {}) // which wakes its agent
	return nil
}

func (u *user) saveState() error {
	u.oracle.note("save the state")
	u.saved = u.state.View()
	return nil
}

func (u *user) restoreSaved() error {
	if u.saved == nil {
		return errSkipped
	}
	for n := range u.saved.Nodes() {
		if u.host(n.GetId()) == nil && n.GetId() != "m" {
			return errSkipped // its host has another identity now
		}
	}
	u.oracle.note("restore the state")
	u.oracle.asked = true
	for name, split := range u.oracle.split {
		if split { // which slot has which copy may have been decided after the backup
			u.oracle.forget(name)
		}
		u.oracle.unknown[name] = true
	}
	for _, h := range u.hosts {
		if h.cut && u.saved.Node(h.id) == nil { // it joined after the backup, so the state cannot wait for its report
			u.oracle.giveUp(h)
		}
	}
	clear(u.oracle.only)
	clear(u.oracle.superseded) // the state may not know of a failover
	clear(u.oracle.last)       // the state may not know which slots have used a volume
	u.oracle.restartPeriods(u.saved)
	lost := u.state.View()
	u.restoreTo(u.saved)
	for _, h := range u.hosts { // some reports are late
		h.reportAt = time.Now().Add(pick(u, reportDelay, 20*time.Second))
	}
	u.oracle.specChanged()
	for _, name := range []string{"db", "web", "app"} { // the user deploys again what the state lacks
		if service := lost.Service(lost.IDByName(model.Services, name)); service != nil && pick(u, false, true) {
			if err := u.create(model.Clone(service.GetSpec())); !refused(err) {
				u.must(err)
			}
		}
	}
	return nil
}

func (u *user) onHost(what string, change func(*host, *api.Node)) error {
	h := pick(u, u.hosts...)
	if u.state.View().Node(h.id) == nil {
		return errSkipped
	}
	u.oracle.note("%s %s", what, h.name)
	u.setNode(h, func(n *api.Node) { change(h, n); n.Status = h.node().GetStatus() })
	return nil
}

// removeNode removes a node that is cut off. Its host joins again as a new node when it is healed.
func (u *user) removeNode() error {
	h := pick(u, u.hosts...)
	if !h.cut || u.state.View().Node(h.id) == nil {
		return errSkipped
	}
	return u.removeHost(h)
}

func (u *user) removeHost(h *host) error {
	if _, err := u.ops.RemoveNode(u.Context(), &api.RemoveNodeRequest{NodeId: h.id, Force: true}); err != nil {
		return err
	}
	u.oracle.note("remove node %s", h.name)
	clear(h.containers)
	h.id = fmt.Sprint(h.name, "-", u.next())
	u.oracle.giveUp(h) // the users of its volumes are released, as by the command
	return nil
}

func (u *user) heal() error {
	u.oracle.note("heal")
	u.targetFails = false
	for _, h := range u.hosts {
		if n := u.state.View().Node(h.id); h.cut || n.GetSpec().GetAvailability() != api.NodeSpec_ACTIVE {
			h.cut = false
			h.changed()
			u.setNode(h, func(n *api.Node) { n.Spec.Availability = api.NodeSpec_ACTIVE })
		}
	}
	return nil
}
