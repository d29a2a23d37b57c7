package backups

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/reruns"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file decides what a deployment backs up first, for volumespec.BeforeDeployLabel.

// Deployed is a service of a deployment. Unchanged is set if its plan has found no difference.
type Deployed struct {
	Spec      *api.ServiceSpec
	Unchanged bool
}

// AsksBeforeDeploy reports whether some labels of a service ask for backups before deployments.
func AsksBeforeDeploy(labels map[string]string) bool {
	return labels[volumespec.BeforeDeployLabel] == "true"
}

// BeforeDeploy returns what a deployment may do to the data of the services with that label, and the slot of each of its
// backups, which have no snapshots yet. The change is nil if there is nothing to back up. The error is about the services
// whose backups cannot be made, and leaves the other results valid.
func BeforeDeploy(s *store.Snapshot, stack string, list []Deployed) (_ *skepv1.DataChange, slots []Slot, err error) {
	labeled := map[string]bool{}
	for service := range s.ServicesOfStack(stack) {
		if a := service.GetSpec().GetAnnotations(); stackname.FromLabel(a) == stack && workload.OneOffOf(a) == "" {
			labeled[a.GetName()] = AsksBeforeDeploy(a.GetLabels())
		}
	}
	var specs []*api.ServiceSpec
	for _, d := range list {
		specs = append(specs, d.Spec)
	}
	c, due := new(skepv1.DataChange), reruns.Due(s, stack, specs)
	for _, d := range list {
		name := d.Spec.GetAnnotations().GetName()
		now, _ := s.Named(model.Services, name).(*api.Service)
		labeled[name] = now != nil && AsksBeforeDeploy(d.Spec.GetAnnotations().GetLabels())
		runsAgain := now != nil && rollout.CurrentOf(s, now).GetAbandoned() || due[name] != ""
		hasNewImage := !d.Unchanged && d.Spec.GetTask().GetContainer().GetImage() != now.GetSpec().GetTask().GetContainer().GetImage()
		switch {
		case workload.RunsToCompletion(d.Spec) && !workload.HasRuns(d.Spec) && (!d.Unchanged || runsAgain):
			c.Migrations = append(c.Migrations, name)
		case labeled[name] && hasNewImage:
			c.Upgraded = append(c.Upgraded, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(labeled)) {
		if !labeled[name] || len(c.GetMigrations()) == 0 && !slices.Contains(c.GetUpgraded(), name) {
			continue
		}
		own, fault := Take(s).beforeDeploy(name)
		slots, err = append(slots, own...), errors.Join(err, fault)
		for _, slot := range own {
			member := slot.Members[slices.IndexFunc(slot.Members, func(m *skepv1.Slot) bool { return strings.EqualFold(m.GetService(), name) })]
			c.Backups = append(c.Backups, &skepv1.DeploymentBackup{Service: name, Slot: member.GetSlot(), Target: slot.Target.GetName()})
		}
	}
	if len(slots) == 0 {
		return nil, nil, err
	}
	return c, slots, err
}

// beforeDeploy returns the backups of a service: those of its labels, or else those of --all. It has none without data.
func (inv *Inventory) beforeDeploy(service string) ([]Slot, error) {
	slots := slices.DeleteFunc(inv.SlotsOf(service), func(slot Slot) bool { return slot.Surplus })
	if own := slices.DeleteFunc(slices.Clone(slots), func(slot Slot) bool { return !slot.HasLabels }); len(own) > 0 {
		return own, nil
	}
	if len(slots) > 0 || inv.AwaitsTask(service) {
		return slots, nil
	}
	why := "service " + service + " has no backups"
	if places := inv.Uncovered(service); len(places) > 0 {
		why = Describe(places[0])
	}
	return nil, model.Errorf(model.Precondition, "%s. Labels for backups apply only once they are deployed", why)
}

// CheckReady returns why a slot cannot be backed up now.
func (s Slot) CheckReady(state *store.Snapshot) error {
	n, current := state.Node(s.NodeID()), s.Record.GetCurrent()
	if n == nil {
		return model.Errorf(model.Precondition, "the data of %s is on node %s, which %s", volumes.SlotName(s.Record),
			current.GetHostname(), volumes.Absence(state, current))
	}
	return model.Wrap(model.Precondition, cmp.Or(s.Err, transfers.CheckNode(n)), "back up "+volumes.SlotName(s.Record))
}

// CheckUnhindered is CheckReady, and also fails if a backup would wait for a user's decision about the data.
func (s Slot) CheckUnhindered(state *store.Snapshot) error {
	err := s.CheckReady(state)
	if err == nil && s.Doubt != "" {
		return model.Errorf(model.Precondition, "the backup of %s waits, because %s", s.Name(), s.Doubt)
	}
	return err
}
