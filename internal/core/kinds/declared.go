package kinds

import (
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// All returns the declarations of all kinds.
func All() []Kind {
	return []Kind{
		// Docker's tables. Package scope decides which of their records a scope has.
		{model.Services.String(), Namespace, Viewers, SpecAdmitted, Listed, nil},
		{model.Secrets.String(), Namespace, NoUser, ChangeRefused, Listed, nil},
		{model.Configs.String(), Namespace, Viewers, ChangeRefused, Listed, nil},
		{model.Networks.String(), Namespace, Everyone, NoInput, Listed, nil},
		{model.Volumes.String(), Namespace, Viewers, WarnedOnly, Listed, nil},
		{model.Tasks.String(), Service, Viewers, NoInput, Unlisted, nil},
		{model.Nodes.String(), Swarm, Everyone, NoInput, Unlisted, nil},
		{model.Clusters.String(), Swarm, Admins, AdminsWrite, Unlisted, nil},
		{model.Extensions.String(), Swarm, Everyone, NoInput, Unlisted, nil},
		{model.Resources.String(), Swarm, Everyone, NoInput, Unlisted, nil}, // those of other programs

		// Stacks.
		{model.VariablesKind, Stack, Operators, AuthorChecked, Listed, stackInKey},
		{model.GitKind, Stack, NoUser, SpecAdmitted, Listed, stackInKey}, // its job has the rights of an operator
		{model.StackKind, Stack, Viewers, SpecAdmitted, Listed, stackInLabel},
		{model.DeploymentKind, Stack, Operators, SpecAdmitted, Listed, stackInKey},
		{model.DeploymentPartKind, Stack, NoUser, SpecAdmitted, Unlisted, nil},
		{model.EndedDeploymentsKind, Stack, Operators, NoInput, Unlisted, stackInKey},
		{model.DeploymentHistoryKind, Stack, Operators, NoInput, Unlisted, stackInKey},
		{model.ImportedProjectKind, Stack, Operators, NoInput, Unlisted, stackInKey}, // only names
		{model.MaintenanceKind, Stack, Everyone, NoInput, Listed, stackInKey},
		{model.StackCopyKind, Stack, Operators, NoInput, Listed, stackInKey},
		{model.LimitKind, Stack, Everyone, NoInput, Unlisted, nil},

		// Services.
		{model.RevisionKind, Service, Viewers, SpecAdmitted, Listed, serviceInLabel(history.ServiceLabel)},
		{model.RolloutKind, Service, Viewers, NoInput, Listed, serviceInLabel(rollout.ServiceLabel)},
		{model.JobKind, Service, Viewers, SpecAdmitted, Listed, nil},
		{model.FollowKind, Service, Viewers, WarnedOnly, Unlisted, nil},
		{model.SocketApprovalKind, Service, Everyone, SpecAdmitted, Unlisted, nil},
		{model.BindUsesKind, Service, Everyone, NoInput, Unlisted, nil},
		{model.DismissedPathsKind, Service, Everyone, NoInput, Listed, nil},

		// Local volumes.
		{model.VolumeKind, Volume, Everyone, WarnedOnly, Listed, volumeOrUser},
		{model.ProjectVolumeKind, Volume, Operators, NoInput, Unlisted, volumeInKey}, // only digests
		{model.VolumeIndexKind, Service, Everyone, WarnedOnly, Listed, slotInScope},
		{model.SlotVolumesKind, Service, Everyone, WarnedOnly, Listed, slotInScope},
		{model.PrimarySlotKind, Service, Everyone, WarnedOnly, Unlisted, slotInScope},
		{model.TransferKind, Service, Everyone, WarnedOnly, Listed, slotInScope},
		{model.RestoreHoldKind, Service, Everyone, WarnedOnly, Unlisted, slotInScope},
		{model.StandbyKind, Service, Everyone, WarnedOnly, Listed, slotInScope},
		{model.BackupKind, Service, Viewers, WarnedOnly, Listed, slotInScope},
		{model.BackupTargetKind, Swarm, Admins, AdminsWrite, Unlisted, nil},
		{model.GenerationKind, Swarm, Everyone, NoInput, Unlisted, nil},
		{model.DismissedPlacesKind, Swarm, Everyone, NoInput, Unlisted, nil},
		{model.RecoveryKind, Swarm, Admins, NoInput, Unlisted, nil},
		{model.VolumeSettingsKind, Swarm, Everyone, NoInput, Unlisted, nil},
		{model.HostDirKind, Swarm, Everyone, NoInput, Unlisted, nil},

		// Rules.
		{model.PolicyKind, Swarm, Everyone, AdminsWrite, Unlisted, nil},
		{model.AdmissionKind, Swarm, Everyone, NoInput, Unlisted, nil},
		{model.ConsentKind, Swarm, Everyone, NoInput, Unlisted, nil},
		{model.DefaultsKind, Swarm, Everyone, AdminsWrite, Unlisted, nil},
		{model.NetPolicyKind, Swarm, Everyone, NoInput, Unlisted, nil},
		{model.TrustKind, Swarm, Everyone, NoInput, Unlisted, nil},

		// Images.
		{logins.Kind, Swarm, NoUser, AdminsWrite, Unlisted, nil},
		{imagecopies.Kind, Swarm, Everyone, SpecAdmitted, Unlisted, nil},
		{model.AutoPruneKind, Swarm, Everyone, NoInput, Unlisted, nil},
		{model.SignaturesKind, Swarm, Everyone, NoInput, Unlisted, nil},

		// HTTPS.
		{model.HTTPSKind, Swarm, Everyone, NoInput, Unlisted, nil},
		{model.HTTPSKeysKind, Swarm, NoUser, NoInput, Unlisted, nil},
		{model.HTTPSAccountKind, Swarm, Everyone, NoInput, Unlisted, nil},
		{model.HTTPSCertificateKind, Swarm, NoUser, NoInput, Unlisted, nil},

		// Users.
		{model.UserKind, Swarm, Auditors, NoInput, Unlisted, nil},
		{model.UserAuthorityKind, Swarm, NoUser, NoInput, Unlisted, nil},
		{model.ProviderKind, Swarm, Auditors, NoInput, Unlisted, nil},
		{model.ProviderSecretKind, Swarm, NoUser, NoInput, Unlisted, nil},
		{model.SessionKind, Swarm, Auditors, NoInput, Unlisted, nil},

		// The swarm itself.
		{model.LevelKind, Swarm, Everyone, NoInput, Unlisted, nil},
		{model.EventsKind, Swarm, Viewers, NoInput, Unlisted, nil}, // each event has its own owner
		{model.FormerManagerKind, Swarm, NoUser, NoInput, Unlisted, nil},
		{model.NotifyKind, Swarm, NoUser, NoInput, Unlisted, nil},
		{model.NotifySettingsKind, Swarm, Everyone, NoInput, Unlisted, nil},
		{model.RestoredStateKind, Swarm, Everyone, NoInput, Unlisted, nil},
		{pki.TokenKind, Swarm, Auditors, NoInput, Unlisted, nil},
		{pki.RotationKind, Swarm, Everyone, NoInput, Unlisted, nil},
		{pki.PeersKind, Swarm, Auditors, NoInput, Unlisted, nil},
		{"skep.heartbeat", Swarm, Everyone, NoInput, Unlisted, nil},
	}
}

// holdsServicesOf reports whether the services of a stack are in a scope, as those of shop_eu may be in that of shop.
func holdsServicesOf(scope users.Scope, stack string) bool { return scope.Holds(stack + "_x") }

func stackInKey(scope users.Scope, r *api.Resource) bool {
	return holdsServicesOf(scope, strings.TrimPrefix(model.NameOf(r), r.GetKind()+"/"))
}

func stackInLabel(scope users.Scope, r *api.Resource) bool {
	return slices.Contains(scope.Stacks(), strings.ToLower(r.GetAnnotations().GetLabels()[history.StackLabel]))
}

func serviceInLabel(label string) func(users.Scope, *api.Resource) bool {
	return func(scope users.Scope, r *api.Resource) bool {
		return scope.Holds(r.GetAnnotations().GetLabels()[label])
	}
}

func volumeInKey(scope users.Scope, r *api.Resource) bool {
	return scope.Holds(path.Base(model.NameOf(r)))
}

func slotInScope(scope users.Scope, r *api.Resource) bool { return scope.Holds(volumes.ServiceOf(r)) }

// volumeOrUser also holds a volume of another owner that a service of the scope uses.
func volumeOrUser(scope users.Scope, r *api.Resource) bool {
	return slices.ContainsFunc(volumes.NamesIn(r), scope.Holds)
}
