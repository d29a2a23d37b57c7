package skepapi

import (
	"fmt"
	"net/http"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/redact"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/edge/authz"
)

// auditBody makes the body of a request the summary of its audit record, and marks a dry run.
func auditBody(r *http.Request, body proto.Message) {
	m := proto.Clone(body).ProtoReflect()
	if f := m.Descriptor().Fields().ByName("dry_run"); f != nil {
		authz.SetDryRun(r.Context(), m.Get(f).Bool())
		m.Clear(f)
	}
	authz.SetChange(r.Context(), redact.Describe(m.Interface()))
}

// auditPlan summarizes a plan in the audit record, with the names of the changed settings, and records its first
// refusal. The summary begins with intro, if there is one.
func auditPlan(r *http.Request, intro string, plan *skepv1.StackPlan) {
	var parts []string
	if intro != "" {
		parts = append(parts, intro)
	}
	refusal := ""
	for _, step := range plan.GetSteps() {
		if step.GetAction() == specdiff.PlanKeep || step.GetAction() == specdiff.PlanLeave {
			continue
		}
		text := fmt.Sprintf("%s %s %s", step.GetAction(), step.GetKind(), step.GetName())
		var settings []string
		for _, c := range step.GetChanges() {
			settings = append(settings, c.GetWhat())
		}
		if len(settings) > 0 {
			text += " (" + strings.Join(settings, ", ") + ")"
		}
		parts = append(parts, text)
		switch {
		case step.GetAction() != specdiff.PlanRefuse || refusal != "":
		case step.GetDenied():
			refusal = step.GetRefusal()
		default: // other errors may quote an environment value
			refusal = fmt.Sprintf("the swarm does not accept %s %s", step.GetKind(), step.GetName())
		}
	}
	authz.SetChange(r.Context(), strings.Join(parts, "; "))
	if refusal != "" {
		authz.SetRefused(r.Context(), refusal)
	}
}
