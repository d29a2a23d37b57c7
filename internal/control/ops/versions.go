package ops

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// versions keeps the versions of secrets or of configs.
//
// Stored data never changes. New data is stored as another object under the same name, and the former one is renamed
// to NAME.N. References have a name and an id, so services keep their version until they are updated.
type versions struct {
	table model.Table
	// numberLabel has the number of a version; an object without it is the first. formerLabel is on a former version,
	// and has the name of the current one.
	numberLabel, formerLabel string
}

func secretVersions() versions {
	return versions{model.Secrets, model.SecretVersionLabel, model.FormerSecretLabel}
}

func configVersions() versions {
	return versions{model.Configs, model.ConfigVersionLabel, model.FormerConfigLabel}
}

// specOf returns the spec of a secret or config.
func specOf(o model.Object) payloadSpec {
	if s, ok := o.(*api.Secret); ok {
		return s.GetSpec()
	}
	c, _ := o.(*api.Config)
	return c.GetSpec()
}

func labelOf(o model.Object, key string) string { return specOf(o).GetAnnotations().GetLabels()[key] }

func setLabel(a *api.Annotations, key, value string) {
	if a.Labels == nil {
		a.Labels = map[string]string{}
	}
	a.Labels[key] = value
}

// former lists the former versions of a name.
func (v versions) former(s *store.Snapshot, name string) []model.Object {
	var list []model.Object
	for o := range s.All(v.table) {
		if labelOf(o, v.formerLabel) == name {
			list = append(list, o)
		}
	}
	return list
}

// labelled returns the number on an object's label, zero without one.
func (v versions) labelled(o model.Object) uint64 {
	n, err := strconv.ParseUint(labelOf(o, v.numberLabel), 10, 32)
	if err != nil {
		return 0
	}
	return n
}

// highest returns the highest number among the former versions of a name.
func (v versions) highest(s *store.Snapshot, name string) (n uint64) {
	for _, o := range v.former(s, name) {
		n = max(n, v.labelled(o))
	}
	return n
}

// number returns the number of a version. One that has lost its label follows the former ones.
func (v versions) number(s *store.Snapshot, o model.Object) uint64 {
	if n := v.labelled(o); n > 0 {
		return n
	}
	return v.highest(s, model.NameOf(o)) + 1
}

// keepNumber gives new labels the version number of the object that they replace.
func (v versions) keepNumber(old, updated model.Object) {
	if n := labelOf(old, v.numberLabel); n != "" && labelOf(updated, v.numberLabel) == "" && specOf(updated).GetAnnotations() != nil {
		setLabel(specOf(updated).GetAnnotations(), v.numberLabel, n)
	}
}

// checkFormer refuses a label by which an object would become a former version of another one. A former version may
// keep its label, or lose it, and is an object like others then.
func (v versions) checkFormer(a, old *api.Annotations) error {
	of, set := a.GetLabels()[v.formerLabel]
	if was, had := old.GetLabels()[v.formerLabel]; !set || had && of == was {
		return nil
	}
	by := "`skep secret rotate` sets it on former values"
	if v.table == model.Configs {
		by = "deployments set it on former versions"
	}
	return invalid("label %s of %s %s is reserved: %s", v.formerLabel, v.table, a.GetName(), by)
}

// retire renames the current version to free its name for another, and returns its new name.
func (v versions) retire(tx *store.Tx, current model.Object, number uint64) (string, error) {
	old := model.Clone(current)
	a := specOf(old).GetAnnotations()
	name := a.GetName()
	former := fmt.Sprintf("%s.%d", name, number)
	if err := validPayloadName(&api.Annotations{Name: former}); err != nil {
		return "", invalid("the former value of %s %s would be called %s, which is longer than a name may be", v.table, name, former)
	}
	if tx.Snapshot().IDByName(v.table, former) != "" {
		return "", model.Errorf(model.Exists, "the former value of %s %s would be called %s, but there is a %[1]s of this name", v.table, name, former)
	}
	setLabel(a, v.numberLabel, strconv.FormatUint(number, 10))
	setLabel(a, v.formerLabel, name)
	a.Name, a.Indices = former, nil
	return former, tx.Update(old)
}

// succession is the result of storing a new version.
type succession struct {
	number     uint64
	formerName string
	removed    []string
}

// succeed stores next, a new object with the name of current, in its place. It removes the older versions that are not
// needed.
func (v versions) succeed(tx *store.Tx, current, next model.Object, needed func(id string) bool) (out succession, err error) {
	name, number := model.NameOf(current), v.number(tx.Snapshot(), current)
	out.number = max(number, v.highest(tx.Snapshot(), name)) + 1
	for _, o := range v.former(tx.Snapshot(), name) {
		if needed(o.GetId()) {
			continue
		}
		out.removed = append(out.removed, model.NameOf(o))
		if err := tx.Remove(v.table, o.GetId()); err != nil {
			return out, err
		}
	}
	if out.formerName, err = v.retire(tx, current, number); err != nil {
		return out, err
	}
	setLabel(specOf(next).GetAnnotations(), v.numberLabel, strconv.FormatUint(out.number, 10))
	return out, tx.Create(next)
}

// revive exchanges the current version with a former one, which gets the given annotations.
func (v versions) revive(tx *store.Tx, current, former model.Object, a *api.Annotations) (revived model.Object, formerName string, err error) {
	if formerName, err = v.retire(tx, current, v.number(tx.Snapshot(), current)); err != nil {
		return nil, "", err
	}
	revived = model.Clone(former)
	to := specOf(revived).GetAnnotations()
	to.Name, to.Labels, to.Indices = model.NameOf(current), maps.Clone(a.GetLabels()), a.GetIndices()
	delete(to.GetLabels(), v.formerLabel)
	setLabel(to, v.numberLabel, labelOf(former, v.numberLabel))
	return revived, formerName, tx.Update(revived)
}

// followsFile reports whether an update brings new content for a secret or config of a stack. Other objects cannot
// change, as with Docker.
func (v versions) followsFile(old, updated model.Object) bool {
	stack := labelOf(old, stackname.Label)
	return stack != "" && stack == labelOf(updated, stackname.Label) && labelOf(old, v.formerLabel) == "" &&
		model.NameOf(old) == model.NameOf(updated) && !sameContent(old, updated)
}

// deploy makes the content of next, a new object, the current version. A former version with that content is used
// again, so that services which still have it do not restart.
func (v versions) deploy(tx *store.Tx, current, next model.Object, needed func(id string) bool) (model.Object, error) {
	if err := needLevel(tx.Snapshot(), model.LevelHosts, fmt.Sprintf("how to change the content of %s %s", v.table, model.NameOf(current))); err != nil {
		return nil, err
	}
	former := v.former(tx.Snapshot(), model.NameOf(current))
	if i := slices.IndexFunc(former, func(o model.Object) bool { return sameContent(o, next) }); i >= 0 {
		revived, _, err := v.revive(tx, current, former[i], specOf(next).GetAnnotations())
		return revived, err
	}
	_, err := v.succeed(tx, current, next, needed)
	return next, err
}

// sameContent reports whether two secrets or two configs differ at most in name and labels.
func sameContent(a, b model.Object) bool {
	content := func(o model.Object) proto.Message {
		spec := model.Clone(specOf(o)).ProtoReflect()
		spec.Clear(spec.Descriptor().Fields().ByName("annotations"))
		return spec.Interface()
	}
	return proto.Equal(content(a), content(b))
}

// newVersions describes the secrets and configs that have the same name in two specs, but another version.
func newVersions(s *store.Snapshot, from, to *api.ServiceSpec) []*skepv1.SettingChange {
	was, is := from.GetTask().GetContainer(), to.GetTask().GetContainer()
	return slices.Concat(
		secretVersions().changes(s, "rotation of secret", "value", secretIDs(was), secretIDs(is)),
		configVersions().changes(s, "config", "version", configIDs(was), configIDs(is)))
}

func (v versions) changes(s *store.Snapshot, what, noun string, was, is map[string]string) []*skepv1.SettingChange {
	describe := func(id string) string {
		if o := s.Get(v.table, id); o != nil {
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

// contentChange describes the replacement of the current version by the one with the given number.
func (v versions) contentChange(s *store.Snapshot, current model.Object, number uint64) []*skepv1.SettingChange {
	return []*skepv1.SettingChange{{What: "content", From: fmt.Sprintf("version %d", v.number(s, current)), To: fmt.Sprintf("version %d", number)}}
}
