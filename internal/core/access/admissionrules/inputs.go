package admissionrules

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/store"
)

// OpenInputs describes the mounts and image tags through which a team can change what a service with host access runs.
// Each text follows the name of the service.
func OpenInputs(s *store.Snapshot, spec *api.ServiceSpec) []string {
	return InputChecker{s: s}.OpenInputs(spec)
}

// InputChecker finds the open inputs of many services.
type InputChecker struct {
	s *store.Snapshot
	// isClassified is set if all fields of specs are known to have a class, so that no spec needs a search for others.
	isClassified bool
}

// NewInputChecker returns an InputChecker for a snapshot.
func NewInputChecker(s *store.Snapshot) InputChecker {
	return InputChecker{s, classesOfFields.covers(new(api.ServiceSpec).ProtoReflect().Descriptor())}
}

// OpenInputs is like the function OpenInputs.
func (i InputChecker) OpenInputs(spec *api.ServiceSpec) (texts []string) {
	s, access := i.s, HostAccess
	if i.isClassified {
		access = classifiedAccess
	}
	owners, c := teams.Of(s), spec.GetTask().GetContainer()
	if len(owners.Stacks()) == 0 && len(owners.Policy().GetGrants()) == 0 {
		return nil
	}
	for _, m := range c.GetMounts() {
		name := strings.ReplaceAll(volumespec.VolumeOrGroup(m), "{{.Service.Name}}", spec.GetAnnotations().GetName())
		volume := m.GetType() == api.Mount_VOLUME && imagespec.MountedImage(m) == "" || volumespec.IsClusterMount(m)
		if stack := owners.Stack(name); stack != "" && volume {
			texts = append(texts, fmt.Sprintf("has access to its nodes and mounts volume %s, which the operators of stack %s can write to: "+
				"if it runs or trusts files there, they get that access. Use a volume whose name is in no stack", name, stack))
		} else if stack := grantedWriter(owners, m); stack != "" {
			texts = append(texts, fmt.Sprintf("has access to its nodes and mounts %s, which a grant lets the operators of stack %s write to: "+
				"if it runs or trusts files there, they get that access. Mount something else, or revoke the grant", m.GetSource(), stack))
		}
	}
	follows := spec.GetAnnotations().GetLabels()[workload.FollowLabel] != ""
	if image := c.GetImage(); (follows || !strings.Contains(image, "@")) && len(logins.Stacks(s, image)) > 0 {
		texts = append(texts, fmt.Sprintf("has access to its nodes and takes new versions of %s, from a registry for which a stack has "+
			"credentials: any user who can push there gets that access. Deploy it with a digest and without the label %s",
			image, workload.FollowLabel))
	}
	if len(texts) == 0 || len(access(spec, AllowanceOf(s, users.Scope{}, spec.GetAnnotations().GetName()))) == 0 {
		return nil
	}
	return texts
}

// grantedWriter returns a stack that a grant lets write to the source of a mount, or "".
func grantedWriter(owners teams.Owners, m *api.Mount) string {
	for _, g := range owners.Policy().GetGrants() {
		isVolume := g.GetKind() == grants.Volume && m.GetType() == api.Mount_VOLUME && g.GetName() == m.GetSource()
		isPath := g.GetKind() == grants.Mount && m.GetType() == api.Mount_BIND && hostpath.Within(g.GetName(), m.GetSource())
		if isVolume || isPath && !g.GetReadOnly() {
			return g.GetStack()
		}
	}
	return ""
}
