package admission

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

type restoringKey struct{}

// Restoring marks a write that returns services to revisions from their history. Their labels are not checked again.
func Restoring(ctx context.Context) context.Context {
	return context.WithValue(ctx, restoringKey{}, true)
}

// IsRestoring reports whether a context comes from Restoring.
func IsRestoring(ctx context.Context) bool { return ctx.Value(restoringKey{}) != nil }

type rollingBackKey struct{}

// RollingBack marks a write that returns a service to its previous spec, whose labels are not checked again either.
func RollingBack(ctx context.Context) context.Context {
	return context.WithValue(ctx, rollingBackKey{}, true)
}

// restores reports whether a write returns a service to an earlier revision. The update status does not tell: other writes
// during a rollback keep it.
func restores(ctx context.Context) bool {
	return IsRestoring(ctx) || ctx.Value(rollingBackKey{}) != nil
}

// checkLabels refuses new and changed bad values of Skep's labels, and new labels that are unknown or misplaced. Stored
// ones block neither another change nor a rollback. validateNetwork checks the values of networks.
func checkLabels(ctx context.Context, _ *store.Snapshot, e model.Event) error {
	switch now := e.New.(type) {
	case *api.Service:
		if restores(ctx) {
			return nil
		}
		old, _ := e.Old.(*api.Service)
		return cmp.Or(checkIgnored(ctx, old.GetSpec(), now.GetSpec()), checkServiceLabels(old.GetSpec(), now.GetSpec()),
			checkSecretVariables(old.GetSpec(), now.GetSpec()))
	case *api.Network:
		if e.Old == nil { // users cannot change its labels
			return refuseAll(labels.IgnoredOfNetwork(now.GetSpec().GetAnnotations()))
		}
	case *api.Cluster:
		old, _ := e.Old.(*api.Cluster)
		if bad := labels.NewBadValues(labels.Swarm, old.GetSpec().GetAnnotations(), now.GetSpec().GetAnnotations()); len(bad) > 0 {
			return model.Invalidf("%s", bad[0].Text)
		}
	}
	return nil
}

// checkIgnored refuses the labels that would have no effect. A one-off command has only those of its service.
func checkIgnored(ctx context.Context, old, spec *api.ServiceSpec) error {
	if ctx.Value(oneOffKey{}) != nil {
		return nil
	}
	return refuseAll(labels.NewlyIgnored(old, spec))
}

// refuseAll returns one error for some mistakes, or nil for none.
func refuseAll(mistakes []string) error {
	if len(mistakes) == 0 {
		return nil
	}
	return model.Invalidf("%s", strings.Join(mistakes, "; "))
}

func checkServiceLabels(old, spec *api.ServiceSpec) error {
	a, before := spec.GetAnnotations(), old.GetAnnotations().GetLabels()
	if bad := labels.NewBadValues(labels.Service, old.GetAnnotations(), a); len(bad) > 0 {
		return model.Invalidf("service %s: %s", a.GetName(), bad[0].Text)
	}
	if bad := labels.NewBadVolumeValues(old, spec); len(bad) > 0 {
		return model.Invalidf("service %s: %s", a.GetName(), bad[0])
	}
	for _, entry := range secretspec.ListOf(a.GetLabels()[secretspec.NoRestartLabel]) {
		names := func(r *api.SecretReference) bool { return secretspec.NamesSecret(entry, r) }
		if !slices.ContainsFunc(spec.GetTask().GetContainer().GetSecrets(), names) &&
			!slices.Contains(secretspec.ListOf(before[secretspec.NoRestartLabel]), entry) {
			return model.Invalidf("service %s: label %s names %s, which is not one of its secrets: use the name of a secret or of its file",
				a.GetName(), secretspec.NoRestartLabel, entry)
		}
	}
	if value, ok := a.GetLabels()[netspec.EgressAlias]; ok && value != a.GetLabels()[netspec.EgressLabel] &&
		(value != before[netspec.EgressAlias] || a.GetLabels()[netspec.EgressLabel] != before[netspec.EgressLabel]) {
		return model.Invalidf("service %s: label %s differs from %s, which takes effect: set only one of them",
			a.GetName(), netspec.EgressAlias, netspec.EgressLabel)
	}
	// Admission rules cannot judge any option while one is unreadable, so until then options may only be corrected.
	if _, unreadable := containeropt.ReadOptions(a.GetLabels()); unreadable != nil {
		for _, key := range containeropt.OptionLabels(a.GetLabels()) {
			stored, had := before[key]
			_, storedErr := containeropt.ReadOptions(map[string]string{key: stored})
			if !had || stored != a.GetLabels()[key] && storedErr == nil {
				return model.Invalidf("service %s: to set label %s, also correct or remove %v", a.GetName(), key, unreadable)
			}
		}
	}
	return nil
}
