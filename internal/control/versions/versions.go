package versions

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// Kind keeps the versions of secrets or of configs.
//
// Stored data never changes. New data is stored as another object under the same name, and the former one is renamed
// to NAME.N. References have a name and an id, so services keep their version until they are updated.
type Kind struct {
	table model.Table
	// numberLabel has the number of a version; an object without it is the first. formerLabel is on a former version,
	// and has the name of the current one.
	numberLabel, formerLabel string
}

// Secrets returns the Kind of secrets.
func Secrets() Kind {
	return Kind{model.Secrets, secretspec.SecretVersionLabel, secretspec.FormerSecretLabel}
}

// Configs returns the Kind of configs.
func Configs() Kind {
	return Kind{model.Configs, secretspec.ConfigVersionLabel, secretspec.FormerConfigLabel}
}

// SpecOf returns the spec of a secret or config.
func SpecOf(o model.Object) PayloadSpec {
	if s, ok := o.(*api.Secret); ok {
		return s.GetSpec()
	}
	c, _ := o.(*api.Config)
	return c.GetSpec()
}

func labelOf(o model.Object, key string) string { return SpecOf(o).GetAnnotations().GetLabels()[key] }

// SetLabel sets a label, creating the map if necessary.
func SetLabel(a *api.Annotations, key, value string) {
	if a.Labels == nil {
		a.Labels = map[string]string{}
	}
	a.Labels[key] = value
}

// Former lists the former versions of a name.
func (v Kind) Former(s *store.Snapshot, name string) []model.Object {
	var list []model.Object
	for o := range s.All(v.table) {
		if labelOf(o, v.formerLabel) == name {
			list = append(list, o)
		}
	}
	return list
}

// Labelled returns the number on an object's label, zero without one.
func (v Kind) Labelled(o model.Object) uint64 {
	n, err := strconv.ParseUint(labelOf(o, v.numberLabel), 10, 32)
	if err != nil {
		return 0
	}
	return n
}

// highest returns the highest number among the former versions of a name.
func (v Kind) highest(s *store.Snapshot, name string) (n uint64) {
	for _, o := range v.Former(s, name) {
		n = max(n, v.Labelled(o))
	}
	return n
}

// number returns the number of a version. One that has lost its label follows the former ones.
func (v Kind) number(s *store.Snapshot, o model.Object) uint64 {
	if n := v.Labelled(o); n > 0 {
		return n
	}
	return v.highest(s, model.NameOf(o)) + 1
}

// IsRestored reports whether the current version of a name has replaced a newer one.
func (v Kind) IsRestored(s *store.Snapshot, current model.Object) bool {
	return v.number(s, current) < v.highest(s, model.NameOf(current))
}

// KeepNumber gives new labels the version number of the object that they replace.
func (v Kind) KeepNumber(old, updated model.Object) {
	if n := labelOf(old, v.numberLabel); n != "" && labelOf(updated, v.numberLabel) == "" && SpecOf(updated).GetAnnotations() != nil {
		SetLabel(SpecOf(updated).GetAnnotations(), v.numberLabel, n)
	}
}

// CheckFormer refuses a label by which an object would become a former version of another one. A former version may
// keep its label, or lose it, and is an object like others then.
func (v Kind) CheckFormer(a, old *api.Annotations) error {
	if _, removed := a.GetLabels()[secretspec.RemovedLabel]; removed {
		return model.Invalidf("label %s of %s %s is reserved: remove it", secretspec.RemovedLabel, v.table, a.GetName())
	}
	of, set := a.GetLabels()[v.formerLabel]
	if was, had := old.GetLabels()[v.formerLabel]; !set || had && of == was {
		return nil
	}
	by := "`skep secret rotate` sets it on former values"
	if v.table == model.Configs {
		by = "deployments set it on former versions"
	}
	return model.Invalidf("label %s of %s %s is reserved: %s", v.formerLabel, v.table, a.GetName(), by)
}

// retire renames the current version to free its name for another, and returns its new name.
func (v Kind) retire(tx *store.Tx, current model.Object, number uint64) (string, error) {
	old := model.Clone(current)
	a := SpecOf(old).GetAnnotations()
	name := a.GetName()
	former := fmt.Sprintf("%s.%d", name, number)
	if err := admission.ValidatePayloadName(&api.Annotations{Name: former}); err != nil {
		return "", model.Invalidf("the former value of %s %s would be called %s, which is longer than a name may be", v.table, name, former)
	}
	if tx.Snapshot().IDByName(v.table, former) != "" {
		return "", model.Errorf(model.Exists, "the former value of %s %s would be called %s, but there is a %[1]s of this name",
			v.table, name, former)
	}
	SetLabel(a, v.numberLabel, strconv.FormatUint(number, 10))
	SetLabel(a, v.formerLabel, name)
	a.Name, a.Indices = former, nil
	return former, tx.Update(old)
}

// Succession is the result of storing a new version.
type Succession struct {
	Number     uint64
	FormerName string
	Removed    []string
}

// Succeed stores next, a new object with the name of current, in its place. It removes the older versions that are not
// needed, but not the last value of a secret that has worked.
func (v Kind) Succeed(tx *store.Tx, current, next model.Object, needed func(id string) bool) (out Succession, err error) {
	name, number := model.NameOf(current), v.number(tx.Snapshot(), current)
	out.Number = max(number, v.highest(tx.Snapshot(), name)) + 1
	working := workingValues(tx.Snapshot(), current)
	for _, o := range v.Former(tx.Snapshot(), name) {
		if slices.Contains(working, o.GetId()) || needed(o.GetId()) {
			continue
		}
		out.Removed = append(out.Removed, model.NameOf(o))
		if err := tx.Remove(v.table, o.GetId()); err != nil {
			return out, err
		}
	}
	out.FormerName, err = v.retire(tx, current, number)
	if err != nil {
		return out, err
	}
	SetLabel(SpecOf(next).GetAnnotations(), v.numberLabel, strconv.FormatUint(out.Number, 10))
	return out, tx.Create(next)
}

// workingValues returns the IDs of the former values of a secret that a rollback may need, or nil for a config.
func workingValues(s *store.Snapshot, current model.Object) []string {
	secret, isSecret := current.(*api.Secret)
	if !isSecret {
		return nil
	}
	ids := []string{history.ValueOfWorkingRelease(s, secret)}
	if !history.ValueHasWorked(s, secret) {
		ids = append(ids, history.LastWorkingValue(s, model.NameOf(secret)).GetId())
	}
	return ids
}

// Revive exchanges the current version with a former one, which gets the given annotations.
func (v Kind) Revive(tx *store.Tx, current, former model.Object, a *api.Annotations) (revived model.Object, formerName string, err error) {
	formerName, err = v.retire(tx, current, v.number(tx.Snapshot(), current))
	if err != nil {
		return nil, "", err
	}
	revived = model.Clone(former)
	to := SpecOf(revived).GetAnnotations()
	to.Name, to.Labels, to.Indices = model.NameOf(current), maps.Clone(a.GetLabels()), a.GetIndices()
	delete(to.GetLabels(), v.formerLabel)
	SetLabel(to, v.numberLabel, labelOf(former, v.numberLabel))
	return revived, formerName, tx.Update(revived)
}

// FollowsFile reports whether an update brings new content for a secret or config of a stack. Other objects cannot
// change, as with Docker.
func (v Kind) FollowsFile(old, updated model.Object) bool {
	stack := labelOf(old, stackname.Label)
	return stack != "" && stack == labelOf(updated, stackname.Label) && labelOf(old, v.formerLabel) == "" &&
		model.NameOf(old) == model.NameOf(updated) && !sameContent(old, updated)
}

// Deploy makes the content of next, a new object, the current version. A former version with that content is used
// again, so that services which still have it do not restart.
func (v Kind) Deploy(tx *store.Tx, current, next model.Object, needed func(id string) bool) (model.Object, error) {
	former := v.Former(tx.Snapshot(), model.NameOf(current))
	if i := slices.IndexFunc(former, func(o model.Object) bool { return sameContent(o, next) }); i >= 0 {
		revived, _, err := v.Revive(tx, current, former[i], SpecOf(next).GetAnnotations())
		return revived, err
	}
	_, err := v.Succeed(tx, current, next, needed)
	return next, err
}

// sameContent reports whether two secrets or two configs differ at most in name and labels.
func sameContent(a, b model.Object) bool {
	content := func(o model.Object) proto.Message {
		spec := model.Clone(SpecOf(o)).ProtoReflect()
		spec.Clear(spec.Descriptor().Fields().ByName("annotations"))
		return spec.Interface()
	}
	return proto.Equal(content(a), content(b))
}

// Changes describes the secrets and configs that have the same name in two specs, but another version.
func Changes(s *store.Snapshot, from, to *api.ServiceSpec) []*skepv1.SettingChange {
	was, is := from.GetTask().GetContainer(), to.GetTask().GetContainer()
	return slices.Concat(
		Secrets().changes(s, "rotation of secret", "value", secretIDs(was), secretIDs(is)),
		Configs().changes(s, "config", "version", configIDs(was), configIDs(is)))
}

func (v Kind) changes(s *store.Snapshot, what, noun string, was, is map[string]string) []*skepv1.SettingChange {
	describe := func(id string) string {
		if o := s.Get(v.table, id); o != nil && !secretspec.IsRemoved(o) {
			return fmt.Sprintf("%s %d", noun, v.number(s, o))
		}
		return "a removed " + noun
	}
	var list []*skepv1.SettingChange
	for _, name := range slices.Sorted(maps.Keys(is)) {
		if id, had := was[name]; had && id != is[name] {
			list = append(list, &skepv1.SettingChange{What: what + " " + name, From: describe(id), To: describe(is[name])})
		}
	}
	return list
}

// secretIDs returns the ids of a container's secrets by their names, and configIDs those of its configs.
func secretIDs(c *api.ContainerSpec) map[string]string {
	ids := map[string]string{}
	for _, r := range c.GetSecrets() {
		ids[r.GetSecretName()] = r.GetSecretId()
	}
	return ids
}

func configIDs(c *api.ContainerSpec) map[string]string {
	ids := map[string]string{}
	for _, r := range c.GetConfigs() {
		ids[r.GetConfigName()] = r.GetConfigId()
	}
	return ids
}

// ContentChange describes the replacement of the current version by the one with the given number.
func (v Kind) ContentChange(s *store.Snapshot, current model.Object, number uint64) []*skepv1.SettingChange {
	return []*skepv1.SettingChange{
		{What: "content", From: fmt.Sprintf("version %d", v.number(s, current)), To: fmt.Sprintf("version %d", number)},
	}
}
