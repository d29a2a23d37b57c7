package quotas

import (
	"crypto/rand"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

func write(t *testing.T, s *store.Snapshot, fn func(*store.Tx) error) (*store.Snapshot, error) {
	t.Helper()
	tx := store.Begin(s, s.Index()+1, time.Unix(1, 0))
	if err := fn(tx); err != nil {
		t.Fatal(err)
	}
	if err := Check(tx.Snapshot(), tx.Events()); err != nil {
		return s, err
	}
	return tx.Commit(s.Index() + 1), nil
}

// limited returns the state of a swarm with two nodes and a stack that has limits.
func limited(t *testing.T, most *skepv1.Amounts) *store.Snapshot {
	t.Helper()
	s, err := write(t, store.Empty(), func(tx *store.Tx) error {
		for _, n := range []string{"n1", "n2"} {
			if err := tx.Create(&api.Node{Id: n, Description: &api.NodeDescription{Hostname: n}}); err != nil {
				return err
			}
		}
		return Put(tx, rand.Reader, &skepv1.StackLimit{Stack: "shop", Most: most})
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func sized(name string, replicas uint64, cpus, memory int64, ports int) *api.Service {
	return &api.Service{Id: name, Spec: &api.ServiceSpec{
		Annotations: &api.Annotations{Name: name},
		Mode:        &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: replicas}},
		Task:        &api.TaskSpec{Resources: &api.ResourceRequirements{Limits: &api.Resources{NanoCpus: cpus, MemoryBytes: memory}}},
		Endpoint:    &api.EndpointSpec{Ports: make([]*api.PortConfig, ports)},
	}}
}

func create(s *api.Service) func(*store.Tx) error {
	return func(tx *store.Tx) error { return tx.Create(s) }
}

func scale(id string, replicas uint64) func(*store.Tx) error {
	return func(tx *store.Tx) error {
		s := model.Clone(tx.Snapshot().Service(id))
		s.Spec.Mode = &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: replicas}}
		return tx.Update(s)
	}
}

const gib = 1 << 30

func amounts(cpus, memory, tasks, ports int64) *skepv1.Amounts {
	m := new(skepv1.Amounts)
	for a, n := range map[Amount]int64{CPUs: cpus, Memory: memory, Tasks: tasks, Ports: ports} {
		if n >= 0 {
			a.Set(m, &n)
		}
	}
	return m
}

func TestLimits(t *testing.T) {
	t.Parallel()
	global := sized("shop_agent", 0, 1e9, gib, 0)
	global.Spec.Mode = &api.ServiceSpec_Global{Global: new(api.GlobalService)}
	pinned := model.Clone(global)
	pinned.Spec.Task.Placement = &api.Placement{Constraints: []string{"node.hostname==n1"}}
	job := sized("shop_job", 0, 1e9, gib, 0)
	job.Spec.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{MaxConcurrent: 5, TotalCompletions: 2}}
	quota := sized("shop_old", 2, 0, gib, 0)
	quota.Spec.Annotations.Labels = map[string]string{containeropt.OptionLabel("cpu-quota"): "100000"}
	reserved := sized("shop_big", 1, 1e9, gib, 0)
	reserved.Spec.Task.Resources.Reservations = &api.Resources{NanoCpus: 3e9}
	for _, test := range []struct {
		name string
		most *skepv1.Amounts
		make *api.Service
		want string // "" for allowed
	}{
		{"all fits", amounts(2e9, 2*gib, 2, 1), sized("shop_web", 2, 1e9, gib, 1), ""},
		{"another stack", amounts(0, 0, 0, 0), sized("blog_web", 9, 0, 0, 9), ""},
		{"a name that only begins alike", amounts(0, 0, 0, 0), sized("shopping", 9, 0, 0, 9), ""},
		{
			"CPUs", amounts(2e9, -1, -1, -1), sized("shop_web", 3, 1e9, 0, 0),
			"its services would use 3 CPUs, and 2 are allowed: request less, or have an admin raise the limit (skep limit set shop --cpus 3)",
		},
		{
			"memory", amounts(-1, 2*gib, -1, -1), sized("shop_web", 3, 0, gib+1, 0),
			"its services would use 3GiB of memory, and 2GiB are allowed: request less, or have an admin raise the limit (skep limit " +
				"set shop --memory 3073m)",
		},
		{"tasks", amounts(-1, -1, 2, -1), sized("shop_web", 3, 0, 0, 0), "its services would use 3 tasks, and 2 are allowed"},
		{"ports", amounts(-1, -1, -1, 0), sized("shop_web", 1, 0, 0, 1), "its services would use 1 published ports, and 0 are allowed"},
		{
			"no CPU limit", amounts(2e9, -1, -1, -1), sized("shop_web", 1, 0, gib, 0),
			"its tasks have no CPU limit: set --limit-cpu (in compose files deploy.resources.limits.cpus)",
		},
		{"no limit of memory", amounts(-1, gib, -1, -1), sized("shop_web", 1, 1e9, 0, 0), "its tasks have no memory limit: set --limit-memory"},
		{"a global service on all nodes", amounts(-1, -1, 1, -1), global, "its services would use 2 tasks, and 1 are allowed"},
		{"a global service on one node", amounts(-1, -1, 1, -1), pinned, ""},
		{"a job runs no more at once than it has to", amounts(2e9, -1, 2, -1), job, ""},
		{"a quota by label", amounts(1e9, -1, -1, -1), quota, "its services would use 2 CPUs, and 1 are allowed"},
		{"a reservation above the limit", amounts(2e9, -1, -1, -1), reserved, "its services would use 3 CPUs, and 2 are allowed"},
		{"more than fits in a number", amounts(-1, gib, -1, -1), sized("shop_web", 1<<62, 0, 1<<60, 0), "memory, and 1GiB are allowed"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			_, err := write(t, limited(t, test.most), create(model.Clone(test.make)))
			switch {
			case test.want == "" && err != nil:
				t.Errorf("refused: %v", err)
			case test.want != "" && (model.KindOf(err) != model.Denied || !strings.Contains(err.Error(), test.want)):
				t.Errorf("got %v\nwant %q", err, test.want)
			}
		})
	}
}

// TestSumsAndShrinks shows that services of a stack count together, and that what is above a limit may become less.
func TestSumsAndShrinks(t *testing.T) {
	t.Parallel()
	s := limited(t, amounts(-1, -1, 4, -1))
	for _, step := range []struct {
		name string
		do   func(*store.Tx) error
		ok   bool
	}{
		{"create the first", create(sized("shop_web", 3, 0, 0, 0)), true},
		{"create the second, which is one too many", create(sized("shop_api", 2, 0, 0, 0)), false},
		{"create a smaller one", create(sized("shop_api", 1, 0, 0, 0)), true},
		{"scale up", scale("shop_api", 2), false},
		{"lower the limit", func(tx *store.Tx) error {
			return Put(tx, rand.Reader, &skepv1.StackLimit{Stack: "shop", Most: amounts(-1, -1, 1, -1)})
		}, true},
		{"change nothing that counts", scale("shop_web", 3), true},
		{"scale down", scale("shop_web", 2), true},
		{"scale up again", scale("shop_web", 3), false},
		{"need no CPU limit after a stack limit was set", func(tx *store.Tx) error {
			return Put(tx, rand.Reader, &skepv1.StackLimit{Stack: "shop", Most: amounts(1e9, -1, 9, -1)})
		}, true},
		{"scale down without a CPU limit", scale("shop_web", 1), true},
		{"scale up without", scale("shop_web", 2), false},
		{"lift the limits", func(tx *store.Tx) error { return Remove(tx, "shop") }, true},
		{"scale up freely", scale("shop_web", 99), true},
	} {
		var err error
		s, err = write(t, s, step.do)
		if (err == nil) != step.ok {
			t.Errorf("%s: %v", step.name, err)
		}
	}
	if _, problems := Used(s, Quota{Stack: "shop", Most: amounts(1e9, -1, 50, -1), stacks: []string{"shop"}, holds: func(name string) bool { return stackname.Contains("shop", name) }}); len(problems) != 3 {
		t.Errorf("a dry run reports %q", problems)
	}
}

// TestRoom shows how many tasks a service may have, whatever it asks for now.
func TestRoom(t *testing.T) {
	t.Parallel()
	agent := sized("shop_agent", 0, 1e9, gib, 0)
	agent.Spec.Mode = &api.ServiceSpec_Global{Global: new(api.GlobalService)}
	for _, c := range []struct {
		name string
		most *skepv1.Amounts
		of   string
		want int // -1 for any number
	}{
		{"tasks", amounts(-1, -1, 5, -1), "shop_web", 3},
		{"of a global service", amounts(-1, -1, 5, -1), "shop_agent", 3},
		{"the scarcest counts", amounts(5e9, 3*gib, 9, -1), "shop_agent", 1},
		{"less than there is", amounts(-1, -1, 1, -1), "shop_web", 0},
		{"only ports are limited", amounts(-1, -1, -1, 1), "shop_web", -1},
		{"another stack", amounts(-1, -1, 1, -1), "blog_web", -1},
	} {
		s := limited(t, amounts(-1, -1, 9, -1))
		for _, service := range []*api.Service{sized("shop_web", 2, 1e9, gib, 0), agent, sized("blog_web", 9, 0, 0, 0)} {
			var err error
			s, err = write(t, s, create(service))
			if err != nil {
				t.Fatal(err)
			}
		}
		s, err := write(t, s, func(tx *store.Tx) error { return Put(tx, rand.Reader, &skepv1.StackLimit{Stack: "shop", Most: c.most}) })
		if err != nil {
			t.Fatal(err)
		}
		got := -1
		if room := MaxTasks(s, s.Service(c.of)); room != nil {
			got = int(*room)
		}
		if got != c.want {
			t.Errorf("%s: room for %d tasks, want %d", c.name, got, c.want)
		}
	}
}

// TestTurnOf shows what may start beside tasks that still run.
func TestTurnOf(t *testing.T) {
	t.Parallel()
	task := func(id, service string, desired, state api.TaskState) *api.Task {
		of := sized(service, 1, 1e9, gib, 0)
		return &api.Task{
			Id: id, ServiceId: service, ServiceAnnotations: of.GetSpec().GetAnnotations(), Spec: of.GetSpec().GetTask(), NodeId: "n1",
			DesiredState: desired, Status: &api.TaskStatus{State: state},
			Endpoint: &api.Endpoint{Spec: &api.EndpointSpec{Ports: []*api.PortConfig{{PublishMode: api.PortConfig_HOST, PublishedPort: 80}}}},
		}
	}
	runs, stops := api.TaskState_RUNNING, api.TaskState_REMOVE
	for _, c := range []struct {
		name    string
		most    *skepv1.Amounts
		tasks   []*api.Task // beside the services shop_web with two tasks and shop_api with one
		planned []*api.Task
		want    orch.Headroom
	}{
		{"nothing runs", amounts(-1, -1, 3, -1), nil, nil, orch.Headroom{Tasks: 3}},
		{"own tasks run", amounts(-1, -1, 3, -1), []*api.Task{task("1", "shop_web", runs, runs)}, nil, orch.Headroom{Tasks: 2}},
		{
			"another service's stop", amounts(-1, -1, 3, -1),
			[]*api.Task{task("1", "shop_api", stops, runs), task("2", "shop_api", stops, runs)},
			nil,
			orch.Headroom{Tasks: 1, Passing: 2, Grace: model.DefaultStopGrace},
		},
		{
			"memory", amounts(-1, 4*gib, -1, -1),
			[]*api.Task{task("1", "shop_api", stops, runs)},
			nil,
			orch.Headroom{Tasks: 3, Passing: 1, Grace: model.DefaultStopGrace},
		},
		{
			"a removed service's stop", amounts(3e9, -1, -1, -1),
			[]*api.Task{task("1", "shop_gone", stops, runs)},
			nil,
			orch.Headroom{Tasks: 2, Passing: 1, Grace: model.DefaultStopGrace},
		},
		{
			"a removed service's port", amounts(-1, -1, -1, 2),
			[]*api.Task{task("1", "shop_gone", stops, runs)},
			nil,
			orch.Headroom{Tasks: 0, Passing: 1, Grace: model.DefaultStopGrace},
		},
		{"another stack", amounts(-1, -1, 3, -1), []*api.Task{task("1", "blog_gone", stops, runs)}, nil, orch.Headroom{Tasks: 3}},
		{"what has ended", amounts(-1, -1, 3, -1), []*api.Task{task("1", "shop_gone", stops, api.TaskState_SHUTDOWN)}, nil, orch.Headroom{Tasks: 3}},
		{"more than the limit, from before", amounts(-1, -1, 1, -1), []*api.Task{task("1", "shop_web", runs, runs)}, nil, orch.Headroom{Tasks: 2}},
		{
			"what is about to start beside what it replaces", amounts(-1, -1, 4, -1),
			[]*api.Task{task("1", "shop_api", runs, runs), task("2", "shop_web", runs, runs), task("3", "shop_web", runs, runs)},
			[]*api.Task{task("4", "shop_api", runs, api.TaskState_NEW)},
			orch.Headroom{Tasks: 0, Passing: 1},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := limited(t, amounts(-1, -1, 9, -1))
			s, err := write(t, s, func(tx *store.Tx) error {
				for _, o := range []model.Object{sized("shop_web", 2, 1e9, gib, 1), sized("shop_api", 1, 1e9, gib, 1)} {
					if err := tx.Create(o); err != nil {
						return err
					}
				}
				for _, o := range c.tasks {
					if err := tx.Create(o); err != nil {
						return err
					}
				}
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
			s, err = write(t, s, func(tx *store.Tx) error { return Put(tx, rand.Reader, &skepv1.StackLimit{Stack: "shop", Most: c.most}) })
			if err != nil {
				t.Fatal(err)
			}
			planned := map[string]*api.Task{}
			for _, o := range c.planned {
				planned[o.GetId()] = o
			}
			got := HeadroomOf(s, s.Service("shop_web"), slices.Values([]string{"shop_gone", "blog_gone"}), planned)
			if *got != c.want {
				t.Errorf("got %+v, want %+v", *got, c.want)
			}
		})
	}
}

func TestRunCountsWithItsOwnLimits(t *testing.T) {
	job := sized("shop_job", 0, 1e8, gib, 0)
	job.Spec.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{MaxConcurrent: 1, TotalCompletions: 1}}
	s, err := write(t, limited(t, amounts(3e9, 10*gib, 10, 10)), create(job))
	if err == nil {
		s, err = write(t, s, func(tx *store.Tx) error { // it started before the job's limit was lowered
			return tx.Create(&api.Task{
				Id: "run", ServiceId: job.GetId(), Spec: sized("", 1, 2e9, gib, 0).GetSpec().GetTask(), DesiredState: api.TaskState_COMPLETE,
			})
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := write(t, s, create(sized("shop_web", 1, 2e9, gib, 0))); model.KindOf(err) != model.Denied {
		t.Errorf("2 CPUs beside a run with 2 of 3: %v", err)
	}
}

func TestStandbyCountsAsVolumes(t *testing.T) {
	t.Parallel()
	db := sized("shop_db", 1, 0, 0, 0)
	db.Spec.Annotations.Labels = map[string]string{volumespec.StandbyIntervalLabel: "1m"}
	mounts := []*api.Mount{{Type: api.Mount_VOLUME, Source: "shop_data", Target: "/data"}}
	db.Spec.Task.Runtime = &api.TaskSpec_Container{Container: &api.ContainerSpec{Mounts: mounts}}
	for most, allowed := range map[int64]bool{2: false, 3: true} {
		if _, err := write(t, limited(t, &skepv1.Amounts{Volumes: &most}), create(db)); allowed != (err == nil) {
			t.Errorf("with a budget of %d volumes: %v", most, err)
		}
	}
}
