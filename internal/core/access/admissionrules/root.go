package admissionrules

import (
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// Managers do not know a container's user if the service leaves that to the image. The no-root rule is therefore
// recorded on the task, and the node checks it once it has the image.

// StartsAs reports whether a user is root. The answer is known only if the user is numeric or named root.
func StartsAs(user string) (root, known bool) {
	name, _, _ := strings.Cut(user, ":")
	if name == "root" {
		return true, true
	}
	id, err := strconv.ParseInt(name, 10, 64) // runtimes accept a sign, as in +0
	return err == nil && id == 0, err == nil
}

func explicitRoot(_ Set, spec *api.ServiceSpec, _ []string) []Finding {
	var out []Finding
	c := spec.GetTask().GetContainer()
	if root, _ := StartsAs(c.GetUser()); root {
		out = append(out, Finding{key: c.GetUser() + " " + c.GetImage(), What: "the user " + c.GetUser(), Instead: "specify another user"})
	}
	o, err := containeropt.ReadOptions(spec.GetAnnotations().GetLabels())
	if err != nil {
		return out // the invalid label is rejected elsewhere
	}
	hooks := slices.Concat(o.PostStart, o.PreStop)
	for _, label := range []string{
		volumespec.BackupBeforeLabel, volumespec.BackupAfterLabel, volumespec.BackupDumpLabel,
		volumespec.BackupTestLabel,
	} {
		more, _ := containeropt.ReadHooks(spec.GetAnnotations().GetLabels()[label]) // none if it is unset or invalid
		hooks = append(hooks, more...)
	}
	for _, h := range hooks {
		if root, _ := StartsAs(h.User); root {
			out = append(out, Finding{key: "hook " + h.User, What: "a hook with the user " + h.User, Instead: "specify another user"})
		}
	}
	return out
}

// ImageRoot returns the finding for a container whose image starts it as root.
func ImageRoot(image string) Finding {
	return Finding{
		Rule: NoRoot, What: "the user root of image " + image,
		Instead: "set user in the compose file (docker service create --user), or build the image with a USER",
	}
}

// RootFindings returns ImageRoot for each setting of the no-root rule that applies to a service.
func (s Set) RootFindings(service, image string) []Finding {
	var found []Finding
	for _, set := range s.Settings(Rule{Name: NoRoot}) {
		if s.Covers(set, service) {
			f := ImageRoot(image)
			f.Team = set.GetTeam()
			found = append(found, f)
		}
	}
	return found
}

// OnNode returns the mode in which a task's node must check that its container does not start as root.
func (s Set) OnNode(t *api.Task) Mode {
	c := t.GetSpec().GetContainer()
	if c == nil || len(s.Settings(Rule{Name: NoRoot})) == 0 {
		return Off
	}
	root, known := StartsAs(c.GetUser())
	if known && !root {
		return Off
	}
	mode := s.Mode(Rule{Name: NoRoot}, t.GetServiceAnnotations().GetName())
	if mode == Enforce && slices.ContainsFunc(s.spared(t.GetServiceId()), func(i *skepv1.SparedImage) bool {
		return i.GetImage() == c.GetImage() && i.GetUser() == c.GetUser()
	}) {
		return Warn
	}
	return mode
}

// spared returns the exemptions of a service from the no-root rule.
func (s Set) spared(serviceID string) []*skepv1.SparedImage {
	var list []*skepv1.SparedImage
	for _, set := range s.Settings(Rule{Name: NoRoot}) {
		for _, i := range set.GetSpared() {
			if i.GetServiceId() == serviceID && !slices.ContainsFunc(list, func(has *skepv1.SparedImage) bool { return proto.Equal(has, i) }) {
				list = append(list, i)
			}
		}
	}
	return list
}

// Spare exempts existing services in a new setting of the no-root rule. Their tasks may have to be recreated on another
// node, and a new rule must not take down a running service.
func (s Set) Spare(set *skepv1.RuleSetting, services func(yield func(*api.Service) bool)) {
	r, err := ByName(set.GetRule())
	if err != nil || !r.OnNodes || set.GetWarn() {
		return
	}
	for service := range services {
		if s.Mode(r, service.GetSpec().GetAnnotations().GetName()) == Enforce { // already enforced: keep only its exemptions
			set.Spared = append(set.Spared, s.spared(service.GetId())...)
			continue
		}
		for _, spec := range []*api.ServiceSpec{service.GetSpec(), service.GetPreviousSpec()} {
			c := spec.GetTask().GetContainer()
			if root, known := StartsAs(c.GetUser()); c != nil && (root || !known) {
				set.Spared = append(set.Spared, &skepv1.SparedImage{ServiceId: service.GetId(), Image: c.GetImage(), User: c.GetUser()})
			}
		}
	}
}
