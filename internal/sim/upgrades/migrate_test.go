package upgrades

import (
	"crypto/rand"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/migrate"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// maxEntries is more than the migration of any fixture needs.
const maxEntries = 1000

// TestMigrate checks what the migrations change in the state of each release, and that no task restarts for them.
func TestMigrate(t *testing.T) {
	eachRelease(t, func(t *testing.T, r release) {
		info, before := parseBackup(t, r.backup(t))
		after := migrateAll(t, before, info.CreatedAt)
		r.wantGolden(t, "migrated.txt", changedLines(listObjects(before), listObjects(after)))

		diff := cmp.Diff(specsAndTasks(before), specsAndTasks(after), protocmp.Transform())
		if diff != "" {
			t.Errorf("the migration has changed specs or tasks (-before +after):\n%s", diff)
		}
		for service := range after.Services() {
			wantUndisturbed(t, after, service, info.CreatedAt)
		}
	})
}

// TestInterruptedMigration lets the leader fail after each of the smallest possible entries. Whenever another leader takes
// over, the result is the same.
func TestInterruptedMigration(t *testing.T) {
	eachRelease(t, func(t *testing.T, r release) {
		info, s := parseBackup(t, r.backup(t))
		want := migrateAll(t, s, info.CreatedAt)
		for entries := 1; migrate.Pending(s); entries++ {
			if entries > maxEntries {
				t.Fatal("the migration does not end")
			}
			s = reload(t, migrateOnce(t, s, info.CreatedAt, 1))
			got := migrateAll(t, s, info.CreatedAt)
			diff := cmp.Diff(listObjects(want), listObjects(got))
			if diff != "" {
				t.Fatalf("after a failure at entry %d (-want +got):\n%s", entries, diff)
			}
		}
		diff := cmp.Diff(payloads(want), payloads(s), protocmp.Transform())
		if diff != "" {
			t.Errorf("small entries give other records (-want +got):\n%s", diff)
		}
	})
}

// migrateOnce returns the state of a follower that has applied the next entry of the migration.
func migrateOnce(t *testing.T, s *store.Snapshot, now time.Time, limit int) *store.Snapshot {
	t.Helper()
	tx := store.Begin(s, s.Index()+1, now)
	check(t, migrate.Next(tx, rand.Reader, limit))
	next, _, err := store.ApplyActions(s, s.Index()+1, tx.Actions())
	check(t, err)
	return next
}

func migrateAll(t *testing.T, s *store.Snapshot, now time.Time) *store.Snapshot {
	t.Helper()
	for range maxEntries {
		if !migrate.Pending(s) {
			return s
		}
		s = migrateOnce(t, s, now, math.MaxInt)
	}
	t.Fatal("the migration does not end")
	return nil
}

// reload returns a state as a manager reads it from a snapshot.
func reload(t *testing.T, s *store.Snapshot) *store.Snapshot {
	t.Helper()
	data, err := proto.Marshal(store.Encode(s))
	check(t, err)
	read := new(api.StoreSnapshot)
	check(t, proto.Unmarshal(data, read))
	return store.Decode(read, s.Index())
}

// changedLines returns the lines that only one of two lists has, marked as in a diff.
func changedLines(before, after []string) []string {
	var lines []string
	for _, line := range slices.Sorted(slices.Values(slices.Concat(before, after))) {
		switch {
		case !slices.Contains(after, line):
			lines = append(lines, "- "+line)
		case !slices.Contains(before, line):
			lines = append(lines, "+ "+line)
		}
	}
	return lines
}

// specsAndTasks returns the services without their status, and the tasks.
func specsAndTasks(s *store.Snapshot) []proto.Message {
	var list []proto.Message
	for service := range s.Services() {
		list = append(list, &api.Service{
			Id: service.GetId(), Spec: service.GetSpec(), SpecVersion: service.GetSpecVersion(), PreviousSpec: service.GetPreviousSpec(),
		})
	}
	for task := range s.Tasks() {
		list = append(list, task)
	}
	return list
}

// payloads returns the content of Skep's own records by name.
func payloads(s *store.Snapshot) map[string]proto.Message {
	byName := map[string]proto.Message{}
	for r := range s.Resources() {
		byName[model.NameOf(r)] = r.GetPayload()
	}
	return byName
}

// wantUndisturbed checks that a new leader neither stops a running task of a service nor creates another.
func wantUndisturbed(t *testing.T, s *store.Snapshot, service *api.Service, now time.Time) {
	t.Helper()
	v := orch.View{
		ServiceID: service.GetId(), Service: service, Tasks: slices.Collect(s.TasksByService(service.GetId())),
		Rollouts: rollout.Resource(s, service.GetId()), Cluster: s.Cluster(), Nodes: map[string]*api.Node{},
		Protected: volumes.Protects(s, service.GetSpec()), KeptSlot: volumes.KeptSlot(s, service.GetSpec()),
		Began: now, NewID: rand.Text,
	}
	for n := range s.Nodes() {
		v.Nodes[n.GetId()] = n
	}
	for _, change := range orch.Decide(v, now.Add(time.Minute)).Changes {
		task, isTask := change.Object.(*api.Task)
		if !isTask {
			continue
		}
		was := s.Task(task.GetId())
		stops := change.Kind == model.Remove || task.GetDesiredState() > api.TaskState_RUNNING
		if was == nil || stops && was.GetDesiredState() == api.TaskState_RUNNING {
			t.Errorf("the leader would create or stop a task of %s: %v", nameOf(service), change)
		}
	}
}
