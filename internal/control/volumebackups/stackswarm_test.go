package volumebackups_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/volumebackups"
	"github.com/skep-dev/skep/internal/control/volumemover"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

// stackSwarm is a leader with the nodes n1 and n2, whose volumes each hold one word. It lives in a synctest bubble.
type stackSwarm struct {
	*testing.T

	state   *replica.Memory
	backups *volumebackups.Controller
	mover   *volumemover.Mover
	stop    func()

	mu sync.Mutex
	// words are those of the volumes by name, and kept those of the backups and old copies by their ID and that name.
	words, kept map[string]string
	ids         map[string]string
	stored      map[string][]*skepv1.VolumeBackup // by the password of the repository
	// The calls in broken fail, and those in stuck do not end. Each is written as "ACTION VOLUME".
	broken, stuck string
}

// stackService is a service that runs on a node. Its name begins with that of its stack.
type stackService struct {
	name, node, mounts string
	labels             map[string]string
}

// newStackSwarm returns a swarm with shop_db on n1, shop_web on n2, and more services. The operator anna has the stack shop,
// and bert has blog.
func newStackSwarm(t *testing.T, more ...stackService) *stackSwarm {
	t.Helper()
	s := &stackSwarm{
		T: t, words: map[string]string{}, kept: map[string]string{}, ids: map[string]string{}, stored: map[string][]*skepv1.VolumeBackup{},
		state: fixture.NewState(t, fixture.Cluster(),
			fixture.SkepNode("n1", api.NodeRole_MANAGER, "1.3.0", "23"), fixture.SkepNode("n2", api.NodeRole_WORKER, "1.3.0", "23")),
	}
	services := append([]stackService{{"shop_db", "n1", "shop_data", nil}, {"shop_web", "n2", "shop_files", nil}}, more...)
	if _, err := s.state.Update(t.Context(), func(tx *store.Tx) error {
		errs := []error{backups.PutTarget(tx, rand.Reader, &skepv1.BackupTarget{Name: "nas", Location: "/nas"})}
		for name, stack := range map[string]string{"anna": "shop", "bert": "blog"} {
			u := &skepv1.User{Name: name, Role: "operator", Stacks: []string{stack}, Certificates: []*skepv1.UserCertificate{{Digest: name}}}
			errs = append(errs, users.Put(tx, rand.Reader, u))
		}
		var records []*skepv1.SlotVolumes
		for _, one := range services {
			service, record := s.describe(one)
			task := fixture.Task(one.name, one.name, 1, api.TaskState_RUNNING, api.TaskState_RUNNING)
			task.NodeId, task.Spec, task.ServiceAnnotations = one.node, service.GetSpec().GetTask(), service.GetSpec().GetAnnotations()
			errs, records = append(errs, tx.Create(service), tx.Create(task)), append(records, record)
		}
		return errors.Join(append(errs, oldslots.Put(tx, records...))...)
	}); err != nil {
		t.Fatal(err)
	}
	s.lead()
	t.Cleanup(func() { s.stop() })
	return s
}

// describe returns a service and its record, and creates its volumes. Without labels, it has a schedule of backups.
func (s *stackSwarm) describe(one stackService) (*api.Service, *skepv1.SlotVolumes) {
	service := fixture.Service(one.name, one.name)
	labels := map[string]string{stackname.Label: stackname.Shortest(one.name), volumespec.StayLabel: "true"}
	if one.labels == nil {
		labels[volumespec.BackupLabel] = "@yearly"
	}
	maps.Copy(labels, one.labels)
	service.Spec.Annotations.Labels = labels
	record := &skepv1.SlotVolumes{
		Service: one.name, ServiceId: one.name, Slot: 1, Stay: true, Current: &skepv1.VolumeCopy{NodeId: one.node, Hostname: "host" + one.node},
	}
	container := service.GetSpec().GetTask().GetContainer()
	for name := range strings.FieldsSeq(one.mounts) {
		s.ids[name], s.words[name] = "first", "first"
		container.Mounts = append(container.Mounts, &api.Mount{Type: api.Mount_VOLUME, Source: name, Target: "/" + name})
		record.Current.Volumes = append(record.Current.Volumes, &skepv1.LocalVolume{Source: name, Name: name, Id: "first"})
	}
	return service, record
}

// lead begins a term, with a leader that knows only the state.
func (s *stackSwarm) lead() {
	log := slog.New(slog.DiscardHandler)
	mover := volumemover.New(volumemover.Config{
		State: s.state, Dial: s.dial, Random: rand.Reader, Clock: time.Now, Repository: volumebackups.Repository, Log: log,
	})
	controller := volumebackups.New(volumebackups.Config{
		State: s.state, Dial: s.dial, Random: rand.Reader, Clock: time.Now, Mover: mover, Log: log,
	})
	ctx, cancel := context.WithCancel(s.Context())
	var group sync.WaitGroup
	for _, run := range []func(context.Context) error{mover.Run, controller.Run} {
		group.Go(func() {
			if err := run(ctx); err != nil {
				s.Error(err)
			}
		})
	}
	s.mover, s.backups, s.stop = mover, controller, func() { cancel(); group.Wait() }
	s.pass(time.Second)
}

func (s *stackSwarm) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// replaceLeader begins a new term with other faults.
func (s *stackSwarm) replaceLeader(broken, stuck string) {
	s.stop()
	s.change(func() { s.broken, s.stuck = broken, stuck })
	s.lead()
	s.pass(10 * time.Second)
}

func (s *stackSwarm) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *stackSwarm) write(word string) {
	s.change(func() {
		for name := range s.words {
			s.words[name] = word
		}
	})
}

func (s *stackSwarm) dial(ctx context.Context, _ string) (io.ReadWriteCloser, error) {
	near, far := net.Pipe()
	context.AfterFunc(ctx, func() { _ = near.Close() })
	go func() {
		conn, call := volumecall.New(far), new(skepv1.VolumeCall)
		if conn.Receive(call) == nil {
			if reply, isStuck := s.answer(call); isStuck {
				_ = conn.Receive(call) // until the leader gives up
			} else if reply != nil {
				_ = conn.Send(reply)
			}
		}
		_ = conn.Close()
	}()
	return near, nil
}

func (s *stackSwarm) answer(call *skepv1.VolumeCall) (_ *skepv1.VolumeReply, isStuck bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t, repository := call.GetTransfer(), call.GetRepository().GetPassword()
	if text := call.GetAction().String() + " " + strings.Join(transfers.Names(t), " "); text == s.broken || text == s.stuck {
		return nil, text == s.stuck
	}
	reply := &skepv1.VolumeReply{FreeBytes: 1 << 40}
	switch call.GetAction() {
	case skepv1.VolumeCall_LIST:
		reply.Backups = s.stored[repository]
	case skepv1.VolumeCall_BACKUP:
		made := &skepv1.VolumeBackup{
			Snapshot: strings.ToLower(rand.Text()), Time: timestamppb.Now(), Mode: "pause", Swarm: call.GetBackup().GetSwarm(),
			Sizes: map[string]uint64{},
		}
		for _, v := range call.GetBackup().GetVolumes() {
			made.Sizes[v.GetName()] = 1 + 10e6*uint64(len(s.words[v.GetName()]))
			made.Bytes += made.GetSizes()[v.GetName()]
			made.Volumes, s.kept[made.GetSnapshot()+v.GetName()] = append(made.Volumes, v.GetName()), s.words[v.GetName()]
		}
		s.stored[repository], reply.Backups = append(s.stored[repository], made), []*skepv1.VolumeBackup{made}
	case skepv1.VolumeCall_DESCRIBE:
		for _, name := range call.GetNames() {
			reply.Volumes = append(reply.Volumes, &skepv1.NodeVolume{Name: name, Id: s.ids[name]})
		}
	case skepv1.VolumeCall_INSTALL:
		for _, v := range t.GetVolumes() {
			name := v.GetName()
			source := t.GetReverts() + t.GetBackup().GetSnapshot() + name
			s.kept[t.GetId()+name], s.words[name], s.ids[name] = s.words[name], s.kept[source], v.GetNewId()
		}
	default:
	}
	return reply, false
}

// want checks the word in shop_data and in shop_files, and whether the next tasks of their services may start.
func (s *stackSwarm) want(want ...string) {
	s.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	got := []string{s.words["shop_data"], s.words["shop_files"]}
	for _, name := range []string{"shop_db", "shop_web"} {
		isHeld := volumes.Locate(s.state.View(), s.state.View().Task(name)).Held != ""
		got = append(got, map[bool]string{false: "free", true: "held"}[isHeld])
	}
	if !slices.Equal(got, want) {
		s.Fatalf("got %v, want %s; the transfers are %v", got, want, transfers.List(s.state.View()))
	}
}

// stopped returns the number of tasks that were told to stop.
func (s *stackSwarm) stopped() int {
	return len(slices.DeleteFunc(slices.Collect(s.state.View().Tasks()), func(t *api.Task) bool {
		return t.GetDesiredState() == api.TaskState_RUNNING
	}))
}

func (s *stackSwarm) backUp() []string {
	s.Helper()
	resp, err := s.backups.RequestStackBackup(fixture.As(s.Context(), "anna"), &skepv1.RequestStackBackupRequest{Stack: "shop"})
	if err != nil {
		s.Fatal(err)
	}
	s.pass(time.Minute)
	return resp.GetErrors()
}

// restore starts a restore of shop as anna, and lets it run for a while. It returns its error or its warnings.
func (s *stackSwarm) restore(req *skepv1.RestoreStackRequest) string {
	req.Stack = "shop"
	resp, err := s.backups.RestoreStack(fixture.As(s.Context(), "anna"), req)
	s.pass(45 * time.Second)
	return fmt.Sprint(err, resp.GetWarnings())
}

func (s *stackSwarm) revert(skip ...string) string {
	resp, err := s.mover.RevertStack(fixture.As(s.Context(), "anna"), &skepv1.RevertStackRequest{Stack: "shop", Skip: skip})
	s.pass(45 * time.Second)
	return fmt.Sprint(err, resp.GetWarnings())
}

func (s *stackSwarm) backUpService(name string) {
	s.Helper()
	if _, err := s.backups.RequestBackup(s.Context(), &skepv1.RequestBackupRequest{Name: name}); err != nil {
		s.Fatal(err)
	}
	s.pass(time.Minute)
}

func (s *stackSwarm) contains(got any, wants ...string) {
	s.Helper()
	for _, want := range wants {
		if !strings.Contains(fmt.Sprint(got), want) {
			s.Fatalf("got %v, want %q", got, want)
		}
	}
}
