package storage

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/preview"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/release/importpin"
	"github.com/skep-dev/skep/internal/core/store"
)

// imported returns a spec as `skep import --project` writes it on n1, for a service that also mounts a path of the host.
func imported(spec *api.ServiceSpec, path string, readOnly bool) *api.ServiceSpec {
	spec.Annotations.Labels = map[string]string{"skep.adopted": "n1"}
	spec.Task.Placement = &api.Placement{Constraints: []string{"node.id==n1"}}
	c := spec.GetTask().GetContainer()
	c.Mounts = append(c.Mounts, &api.Mount{Type: api.Mount_BIND, Source: path, Target: "/host", Readonly: readOnly})
	return spec
}

func importedDB() *api.ServiceSpec {
	return imported(serviceSpec("db", 1, nil, "data"), "/srv/db.conf", true)
}

func wantText(u *user, got string, texts ...string) {
	u.Helper()
	for _, text := range texts {
		if !strings.Contains(got, text) {
			u.Fatalf("got %q, want %q in it", got, text)
		}
	}
}

func (u *user) wantPinned(service, node string) {
	u.Helper()
	u.wantOn(service, node)
	if spec := u.service(service).GetSpec(); adoptedspec.Node(spec) != node || len(spec.GetTask().GetPlacement().GetConstraints()) != 1 {
		u.Fatalf("%s has %v and %v, want node %s", service, spec.GetAnnotations().GetLabels(), spec.GetTask().GetPlacement(), node)
	}
}

// pin writes what `skep pin` does.
func (u *user) pin(service, node string) {
	u.deploy(adoptedspec.WithNode(u.service(service).GetSpec(), node))
}

func (u *user) rollBack(name string) {
	service := u.service(name)
	_, err := u.ops.UpdateService(u.Context(), &api.UpdateServiceRequest{
		ServiceId: service.GetId(), ServiceVersion: service.GetMeta().GetVersion(), Spec: service.GetSpec(),
		Rollback: api.UpdateServiceRequest_PREVIOUS,
	})
	u.must(err)
	u.settle()
}

// finish ends the running task of a service with the exit code 0, and returns its ID.
func (u *user) finish(service string) (id string) {
	u.must(u.write(func(tx *store.Tx) error {
		t := model.Clone(slices.Collect(tx.Snapshot().TasksByService(u.service(service).GetId()))[0])
		id, t.Status.State = t.GetId(), api.TaskState_COMPLETE
		delete(u.host(t.GetNodeId()).containers, id)
		return tx.Update(t)
	}))
	u.settle()
	return id
}

func TestImportedServiceLosesItsNode(t *testing.T) {
	lose := func(u *user) {
		u.must(u.backUp(u.slot("db")))
		u.change("n1", cut)
		u.must(u.removeHost(u.host("n1")))
		u.settle()
	}
	restore := func(u *user) {
		wantText(u, fmt.Sprint(u.restore(u.slot("db"))), "also needs /srv/db.conf", "--node")
		u.must(u.restoreOn(u.slot("db"), "n2"))
		u.settle()
	}
	scenario(t, "a node that is down still blocks a restore", func(u *user) {
		u.deploy(importedDB())
		u.must(u.backUp(u.slot("db")))
		u.change("n1", cut)
		u.wantStatus("node.id==n1", "/srv/db.conf", "`skep nodes rm n1`")
		err := u.restore(u.slot("db"))
		if err == nil {
			u.Fatal("the restore has begun")
		}
		wantText(u, err.Error(), "node.id==n1", "`skep nodes rm n1`")
	})
	scenario(t, "the node of a restore replaces a removed one", func(u *user) {
		u.deploy(importedDB())
		lose(u)
		u.wantOn("db")
		u.wantStatus("no longer in the swarm by the constraint node.id==n1", "restore its volumes")
		restore(u)
		u.wantPinned("db", "n2")
		u.wantStatus()
	})
	scenario(t, "no later write brings the removed node back", func(u *user) {
		u.deploy(importedDB())
		release := importedDB()
		release.GetTask().GetContainer().Image = "app:2"
		u.deploy(release)
		lose(u)
		restore(u)
		u.rollBack("db")
		u.wantPinned("db", "n2")
		u.deploy(release) // as from a deployment that was prepared before the restore ended
		u.wantPinned("db", "n2")
	})
	scenario(t, "a constraint of the user stays", func(u *user) {
		own := importedDB()
		own.Annotations.Labels = nil
		u.deploy(own)
		lose(u)
		if err := u.restore(u.slot("db")); err == nil {
			u.Fatal("the restore has begun")
		}
	})
	scenario(t, "a service without volumes waits for a user", func(u *user) {
		u.deploy(imported(serviceSpec("web", 1, nil), "/srv/uploads", false))
		lose(u)
		u.wantOn("web")
		u.wantStatus("put your own copy of /srv/uploads there, then run `skep pin web n2`")
		u.pin("web", "n2")
		u.wantPinned("web", "n2")
	})
	scenario(t, "a finished task does not run again", func(u *user) {
		seed := imported(serviceSpec("seed", 1, nil, "data"), "/srv/seed.sql", true)
		seed.Task.Restart = &api.RestartPolicy{Condition: api.RestartPolicy_NONE}
		u.deploy(importedDB(), seed)
		id := u.finish("seed")
		lose(u)
		restore(u)
		u.wantPinned("db", "n2")
		u.pin("seed", "n3")
		for task := range u.state.View().TasksByService(u.service("seed").GetId()) {
			if task.GetId() != id {
				u.Fatalf("seed has the new task %v", task)
			}
		}
	})
}

func TestImportedServiceLeavesItsNode(t *testing.T) {
	const steps = "run `skep scale db=0`, then copy /srv/db.conf to that node, then run `skep pin db NODE`, " +
		"then run `skep volume move db.1 --to NODE`, then run `skep scale db=1`"
	scale := func(u *user, replicas uint64) {
		u.must(u.update("scale", u.service("db"), func(s *api.ServiceSpec) { s.GetReplicated().Replicas = replicas }))
		u.settle()
	}
	scenario(t, "services that share a directory leave together", func(u *user) {
		u.deploy(imported(serviceSpec("app", 1, nil), "/srv/uploads", false), imported(serviceSpec("worker", 1, nil), "/srv/uploads/new", false))
		wantText(u, importpin.Explain(u.state.View(), u.service("app"), "n2"), "run `skep scale app=0`, then run `skep scale worker=0`, then copy")
	})
	scenario(t, "a service that stays with its directory is not stopped in vain", func(u *user) {
		spec := imported(serviceSpec("db", 1, nil, "data"), "/srv/uploads", false)
		spec.Annotations.Labels["skep.stay"] = "true"
		u.deploy(spec)
		wantText(u, importpin.Explain(u.state.View(), u.service("db"), "n2"), "first deploy service db without the label skep.stay")
		u.deploy(imported(serviceSpec("db", 1, nil, "data"), "/srv/uploads", false))
		scale(u, 0)
		u.pin("db", "n2")
		u.must(u.moveTo("db", "n2"))
		u.settle()
		scale(u, 1)
		u.wantPinned("db", "n2")
	})
	scenario(t, "a refused move lists the steps", func(u *user) {
		u.deploy(importedDB())
		err := u.moveTo("db", "n3")
		if err == nil {
			u.Fatal("the move has begun")
		}
		wantText(u, err.Error(), "node.id==n1", strings.ReplaceAll(steps, "NODE", "n3"))
		scale(u, 0)
		u.pin("db", "n3")
		u.must(u.moveTo("db", "n3"))
		u.settle()
		scale(u, 1)
		u.wantPinned("db", "n3")
	})
	scenario(t, "a rollback keeps the new node", func(u *user) {
		u.deploy(imported(serviceSpec("web", 1, nil), "/srv/web.conf", true))
		u.pin("web", "n2")
		u.rollBack("web")
		u.wantPinned("web", "n2")
	})
	scenario(t, "the plan of a drain and status list the steps", func(u *user) {
		u.deploy(importedDB())
		drained := model.Clone(u.state.View().Node("n1"))
		drained.Spec.Availability = api.NodeSpec_DRAIN
		wantText(u, preview.PlanNode(u.state.View(), drained, time.Now())[0].Pinned, strings.ReplaceAll(steps, "NODE", "n2"))
		u.change("n1", func(_ *host, n *api.Node) { n.Spec.Availability = api.NodeSpec_DRAIN })
		u.wantStatus(strings.ReplaceAll(steps, "NODE", "n2"))
	})
	scenario(t, "services that share a volume leave together", func(u *user) {
		u.deploy(importedDB(), imported(serviceSpec("app", 1, nil, "data"), "/srv/app.conf", true))
		wantText(u, u.moveTo("db", "n2").Error(), "copy /srv/app.conf, /srv/db.conf", "`skep pin db n2`", "`skep pin app n2`")
	})
}
