package restores

import (
	"cmp"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file begins, stores and ends the copy of a stack.

// CheckCopy returns why a stack cannot be or become a copy of another. It reveals nothing about that other stack.
func CheckCopy(s *store.Snapshot, stack, source string) error {
	switch c := stackcopies.Get(s, stack); {
	case !stackname.Valid(stack) || !stackname.Valid(source):
		return model.Invalidf("%.80q and %.80q must both be names of stacks: `skep ls` lists the stacks", stack, source)
	case stackname.Same(stack, source):
		return model.Invalidf("stack %s cannot be a copy of itself: name the copy with --name", stack)
	case stackname.Contains(stack, source+"_x"):
		return model.Invalidf("the names in stack %s also fit stack %s, so a copy of that name would not be separate: choose another --name",
			source, stack)
	case c != nil && !stackname.Same(c.GetSource(), source):
		return model.Errorf(model.Exists, "stack %s is a copy of %s, not of %s: choose another --name, or delete it with its data "+
			"with `skep rm %[1]s --purge`", stack, c.GetSource(), source)
	case c == nil && len(stackcopies.Services(s, stack)) > 0:
		return model.Errorf(model.Exists, "stack %s exists and is no copy, and --data-from replaces no data: name a new stack with --name", stack)
	default:
		return nil
	}
}

// NewCopy returns the record for a new copy of a stack, and the node of each of its directories by path.
func NewCopy(s *store.Snapshot, stack, source string) (_ *skepv1.StackCopy, nodes map[string]string, _ error) {
	origins, err := originsOf(s, source)
	if err != nil {
		return nil, nil, err
	}
	c, nodes, places := &skepv1.StackCopy{Stack: stack, Source: source}, map[string]string{}, backups.Take(s.Whole()).Places()
	origins = slices.DeleteFunc(origins, func(o origin) bool { return !o.isDirectory() })
	for _, o := range origins {
		isWrittenAt := func(other origin) bool { return !other.mount.GetReadonly() && other.name == o.name }
		isWrittenAbove := func(other origin) bool { return !other.mount.GetReadonly() && hostpath.Within(other.name, o.name) }
		uses := usesOf(places, source, o.name)
		// The backup of a directory leaves out the places below it that are stored by themselves or excluded.
		isSeparate := slices.ContainsFunc(uses, func(p *skepv1.Place) bool { return p.GetCoverage() != skepv1.Place_NOT_COVERED })
		if !slices.ContainsFunc(origins, isWrittenAt) && (!isSeparate || !slices.ContainsFunc(origins, isWrittenAbove)) {
			continue
		}
		c.Directories = append(c.Directories, &skepv1.SourceDirectory{
			Service: stackcopies.ShortName(source, model.NameOf(o.service)), Target: path.Clean(o.mount.GetTarget()), Path: o.name,
		})
		for _, p := range uses {
			nodes[o.name] = cmp.Or(nodes[o.name], p.GetNodeId())
		}
	}
	return c, nodes, nil
}

// Copy is what one request does for the copy of a stack.
type Copy struct {
	// Record is the stored record, or the result of NewCopy if IsNew is set.
	Record *skepv1.StackCopy
	IsNew  bool
	// Volumes are those that its services mount.
	Volumes  []*CopyVolume
	Warnings []string

	s     *store.Snapshot
	specs []*api.ServiceSpec
}

// PlanCopy finds the volumes of a copy with some services, and which of them it has. Match and Choose complete the plan.
func PlanCopy(s *store.Snapshot, record *skepv1.StackCopy, specs []*api.ServiceSpec) (*Copy, error) {
	c := &Copy{Record: record, IsNew: stackcopies.Get(s, record.GetStack()) == nil, s: s.Whole(), specs: specs}
	for _, spec := range specs {
		a := spec.GetAnnotations()
		if !stackname.Same(stackname.OfService(a), record.GetStack()) {
			return nil, model.Invalidf("service %.80s does not belong to stack %s: send it with its own stack", a.GetName(), record.GetStack())
		}
		for _, m := range spec.GetTask().GetContainer().GetMounts() {
			c.addMount(spec, m)
		}
	}
	for _, v := range c.Volumes {
		if !stackname.Contains(record.GetStack(), v.GetName()) {
			return nil, model.Invalidf("volume %.80s does not belong to stack %s: begin its name with %[2]s_", v.GetName(), record.GetStack())
		}
	}
	return c, nil
}

// NeedsSource reports whether the request must read the source. One for a copy that has all its volumes does not.
func (c *Copy) NeedsSource() bool {
	isMissing := func(v *CopyVolume) bool { return !v.GetKept() && v.Restore == nil }
	isDeleted := func(v *skepv1.CopiedVolume) bool { // the specs do not show implicit volumes
		_, exists := volumes.NodeOf(c.s, v.GetName())
		return v.GetSnapshot() != "" && !exists && len(volumes.MountedBy(c.s, v.GetName())) == 0
	}
	isIncomplete := c.IsNew || len(stackcopies.Missing(c.s, c.Record.GetStack())) > 0
	return isIncomplete || slices.ContainsFunc(c.Volumes, isMissing) || slices.ContainsFunc(c.Record.GetVolumes(), isDeleted)
}

// Store writes the record, and holds the copy's tasks until the volumes that get data have it.
func (c *Copy) Store(tx *store.Tx, random io.Reader) error {
	s, stack := tx.Snapshot(), c.Record.GetStack()
	if err := CheckCopy(s, stack, c.Record.GetSource()); err != nil {
		return err
	}
	var missing, services []string
	for _, v := range c.Volumes {
		if v.GetKept() {
			continue
		}
		if v.Place != nil || v.Restore != nil && !transfers.Ended(transfers.Reload(s, v.Restore)) {
			missing = append(missing, v.GetName())
		}
		if v.Restore == nil {
			c.Record.Volumes = slices.DeleteFunc(c.Record.Volumes, func(old *skepv1.CopiedVolume) bool { return old.GetName() == v.GetName() })
			c.Record.Volumes = append(c.Record.Volumes, v.CopiedVolume)
		}
	}
	for _, spec := range c.specs {
		if name := spec.GetAnnotations().GetName(); s.IDByName(model.Services, name) == "" { // one that runs must be able to restart
			services = append(services, name)
		}
	}
	if err := stackcopies.Put(tx, random, c.Record); err != nil {
		return err
	}
	if err := stackcopies.Await(tx, random, c.Record, services, missing); err != nil {
		return err
	}
	return quotas.CheckRecords(tx.Snapshot(), model.StackCopyKind, stack, "records of copies")
}

// Paused returns the names of the scheduled jobs that the copy does not have yet.
func (c *Copy) Paused() (names []string) {
	for _, spec := range c.specs {
		if name := spec.GetAnnotations().GetName(); workload.Scheduled(spec) && c.s.IDByName(model.Services, name) == "" {
			names = append(names, name)
		}
	}
	return names
}

// Inputs returns the names of the variables and the secrets of a stack, which its data may expect. The files of its
// project are left out.
func Inputs(s *store.Snapshot, stack string) (names, secrets []string) {
	names = slices.Collect(maps.Keys(variables.Records().Get(s, stack).GetValues()))
	for _, given := range deployments.VariableUseOf(s, stack, false).GetGiven() {
		names = append(names, given.GetNames()...)
	}
	names = slices.DeleteFunc(names, func(name string) bool { return strings.HasPrefix(name, "COMPOSE_") })
	for _, service := range stackcopies.Services(s, stack) {
		for _, ref := range service.GetSpec().GetTask().GetContainer().GetSecrets() {
			secret := s.Secret(ref.GetSecretId())
			if secret != nil && secret.GetSpec().GetAnnotations().GetLabels()[volumespec.FilesSourceLabel] == "" {
				secrets = append(secrets, ref.GetSecretName())
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names))), slices.Compact(slices.Sorted(slices.Values(secrets)))
}

// restoresOfCopy returns the transfers that have restored the volumes of a copy, or still do.
func restoresOfCopy(s *store.Snapshot, stack string) []*skepv1.VolumeTransfer {
	c := stackcopies.Get(s, stack)
	return slices.DeleteFunc(transfers.List(s.Whole()), func(t *skepv1.VolumeTransfer) bool {
		isRestored := func(v *skepv1.CopiedVolume) bool { return slices.Contains(transfers.Names(t), v.GetName()) }
		return t.GetForService() == "" || !slices.ContainsFunc(c.GetVolumes(), isRestored)
	})
}

// CheckCopyIdle returns an error while a node works on a restore for the copy of a stack.
func CheckCopyIdle(s *store.Snapshot, stack string) error {
	for _, t := range restoresOfCopy(s, stack) {
		if !transfers.Ended(t) {
			return model.Errorf(model.Precondition, "the %s is in progress: wait for it, or run `skep volume cancel %s`",
				transfers.Title(t), transfers.Names(t)[0])
		}
	}
	return nil
}

// ForgetCopy removes what the swarm has recorded of the copy of a stack, unless CheckCopyIdle fails.
func ForgetCopy(tx *store.Tx, stack string) error {
	if err := CheckCopyIdle(tx.Snapshot(), stack); err != nil {
		return err
	}
	for _, t := range restoresOfCopy(tx.Snapshot(), stack) {
		if t.GetCleanup() { // its node has yet to delete what it has restored
			continue
		}
		if err := transfers.Remove(tx, t); err != nil {
			return err
		}
	}
	return stackcopies.Remove(tx, stack)
}
