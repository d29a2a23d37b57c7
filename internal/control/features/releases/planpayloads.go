package releases

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/versions"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/status/health"
)

// This file plans the secrets and configs of a deployment.

func (t *stackTrial) secret(spec *api.SecretSpec) {
	name := spec.GetAnnotations().GetName()
	old := t.before.Secret(t.before.IDByName(model.Secrets, name))
	t.sum(spec, old.GetSpec())
	if old == nil {
		_, err := t.CreateSecret(t.ctx, &api.CreateSecretRequest{Spec: spec})
		t.payload("secret", name, specdiff.PlanCreate, err)
		return
	}
	resp, err := t.UpdateSecret(t.ctx, &api.UpdateSecretRequest{SecretId: old.GetId(), SecretVersion: old.GetMeta().GetVersion(), Spec: spec})
	step := t.payload("secret", name, specdiff.PlanKeep, err)
	if err != nil {
		return
	}
	t.updated(step, versions.Secrets(), old, resp.GetSecret(), model.UsesSecret)
	if stored := t.State().Unscoped().View().Secret(resp.GetSecret().GetId()); !bytes.Equal(stored.GetSpec().GetData(), spec.GetData()) {
		step.Note = fmt.Sprintf("its rotated value stays, because its file or variable has an older one; "+
			"to use that value again, run `skep secret rotate %s < FILE`", name)
	}
}

func (t *stackTrial) configFile(spec *api.ConfigSpec) {
	name := spec.GetAnnotations().GetName()
	old := t.before.Config(t.before.IDByName(model.Configs, name))
	t.sum(spec, old.GetSpec())
	if old == nil {
		_, err := t.CreateConfig(t.ctx, &api.CreateConfigRequest{Spec: spec})
		t.payload("config", name, specdiff.PlanCreate, err)
		return
	}
	resp, err := t.UpdateConfig(t.ctx, &api.UpdateConfigRequest{ConfigId: old.GetId(), ConfigVersion: old.GetMeta().GetVersion(), Spec: spec})
	if step := t.payload("config", name, specdiff.PlanKeep, err); err == nil {
		t.updated(step, versions.Configs(), old, resp.GetConfig(), model.UsesConfig)
	}
}

func (t *stackTrial) payload(kind, name string, action string, err error) *skepv1.PlannedStep {
	t.refused = t.refused || err != nil
	return t.add(kind, name, action, err)
}

// updated records in step what an update did to a secret or config, and which services keep the former version.
func (t *stackTrial) updated(step *skepv1.PlannedStep, v versions.Kind, old, now model.Object, uses func(*api.ContainerSpec, string) bool) {
	if !maps.Equal(versions.SpecOf(old).GetAnnotations().GetLabels(), versions.SpecOf(now).GetAnnotations().GetLabels()) {
		step.Action = specdiff.PlanUpdate
	}
	if old.GetId() == now.GetId() {
		return
	}
	step.Action, step.Changes = specdiff.PlanUpdate, v.ContentChange(t.before, old, v.Labelled(now))
	others := versions.ReferencedBy(t.before, func(c *api.ContainerSpec) bool { return uses(c, old.GetId()) })
	others = slices.DeleteFunc(others, t.asks)
	if len(others) > 0 {
		step.Note = "services that are not part of this deployment keep the former version until they are deployed: " + health.FewOf(others)
	}
}
