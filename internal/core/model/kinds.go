package model

import "strings"

// The kinds of the resources that hold Skep's own state.
const (
	// AdmissionKind is the kind and name of the resource that holds the admission rules for services.
	AdmissionKind = "skep.admission"
	// RevisionKind is the kind of the resources that store past revisions of services.
	RevisionKind = "skep.revision"
	// StackKind is the kind of the resources that record which services each past deployment of a stack had.
	StackKind = "skep.stack"
	// ConsentKind is the kind and name of the resource that lists the consents granted to services.
	ConsentKind = "skep.consent"
	// FollowKind is the kind of the resources that hold the last check of the tag that a service follows.
	FollowKind = "skep.follow"
	// GitKind is the kind of the resources that say which git branch a stack follows. Each is named KIND/STACK.
	GitKind = "skep.git"
	// VariablesKind is the kind of the resources that hold the variables of a stack. Each is named KIND/STACK.
	VariablesKind = "skep.variables"
	// ImportedProjectKind is the kind of the resources that list the files of an imported project. Each is named KIND/STACK.
	ImportedProjectKind = "skep.imported-project"
	// StackCopyKind is the kind of the resources that mark a stack as a copy of another. Each is named KIND/STACK.
	StackCopyKind = "skep.stack-copy"
	// ProjectVolumeKind is the kind of the resources that list the initial files of a volume. Each is named KIND/VOLUME.
	ProjectVolumeKind = "skep.project-volume"
	// DefaultsKind is the kind and name of the resource that holds the default security options for containers.
	DefaultsKind = "skep.defaults"
	// JobKind is the kind of the resources that hold the schedule and the runs of a job.
	JobKind = "skep.job"
	// EventsKind is the kind of the resources that hold the event timeline.
	EventsKind = "skep.events"
	// DeploymentKind is the kind of the resources that hold the deployments that the leader runs.
	DeploymentKind = "skep.deployment"
	// DeploymentPartKind is the kind of the resources that hold the services which those deployments are to write.
	DeploymentPartKind = "skep.deployment-part"
	// EndedDeploymentsKind is the kind of the resources that hold the results of recent deployments.
	EndedDeploymentsKind = "skep.ended-deployments"
	// VolumeKind is the kind of the resources that record the copies and the users of a local volume.
	VolumeKind = "skep.volume"
	// VolumeIndexKind is the kind of the resources that list the volumes of a slot.
	VolumeIndexKind = "skep.volume-index"
	// PrimarySlotKind is the kind of the resources that name the slot with the data of a service.
	PrimarySlotKind = "skep.primary-slot"
	// HostDirKind is the kind of the resources that name the node on which the swarm has created a directory.
	HostDirKind = "skep.host-dir"
	// BindUsesKind is the kind of the resources that name the nodes on which a service has used its bind mounts.
	BindUsesKind = "skep.bind-uses"
	// AutoPruneKind is the kind and name of the resource that says whether nodes remove images when space is low.
	AutoPruneKind = "skep.auto-prune"
	// FormerManagerKind is the kind of the resources that say which credentials a demoted manager knew.
	FormerManagerKind = "skep.former-manager"
	// VolumeSettingsKind is the kind and name of the resource that says whether services wait for their data by default.
	VolumeSettingsKind = "skep.volume-settings"
	// RestoreHoldKind is the kind of the resources that keep tasks from starting until their data is restored.
	RestoreHoldKind = "skep.restore-hold"
	// GenerationKind is the kind of the resource that tells a recovered swarm from the one whose state it has.
	GenerationKind = "skep.generation"
	// DismissedPlacesKind is the kind of the resource that lists the data without a backup that status ignores.
	DismissedPlacesKind = "skep.dismissed-places"
	// DismissedPathsKind is the kind of the resources that list the anonymous volumes of a service that status ignores.
	DismissedPathsKind = "skep.dismissed-paths"
	// RecoveryKind is the kind of the resource that lists what a swarm that is recovered from a backup target still needs.
	RecoveryKind = "skep.recovery"
	// RestoredStateKind is the kind of the resource that says when the swarm's state was restored, and how old it was.
	RestoredStateKind = "skep.restored-state"
	// SlotVolumesKind is the kind of the resources that record the volumes of a service's slot below LevelVolumes.
	SlotVolumesKind = "skep.volumes"
	// PolicyKind is the kind and name of the resource that holds teams, their rules, and the rules that only warn.
	PolicyKind = "skep.policy"
	// SocketApprovalKind is the kind of the resources that record which API access the tasks of a service may have.
	SocketApprovalKind = "skep.socket-approval"
	// LevelKind is the kind and name of the resource that holds the swarm's level.
	LevelKind = "skep.level"
	// LimitKind is the kind of the resources that hold the quotas of stacks. Each is named KIND/STACK.
	LimitKind = "skep.limit"
	// NetPolicyKind is the kind and name of the resource that holds the swarm-wide network policy.
	NetPolicyKind = "skep.net-policy"
	// NotifyKind is the kind of the resources that hold a notification target and its undelivered messages.
	NotifyKind = "skep.notify"
	// NotifySettingsKind is the kind of the resource that says whether status notes the lack of such a target.
	NotifySettingsKind = "skep.notify-settings"
	// RolloutKind is the kind of the resources that hold the rollouts of a service.
	RolloutKind = "skep.rollouts"
	// TrustKind is the kind, and the name, of the resource that says which images need a signature.
	TrustKind = "skep.trust"
	// SignaturesKind is the kind of the resources with the signatures of an image. Their names begin with it.
	SignaturesKind = "skep.signatures"
	// DeploymentHistoryKind is the kind of the resources with the summaries of a stack's deployments. Each is named
	// KIND/STACK.
	DeploymentHistoryKind = "skep.deployment-history"
	// ProviderKind is the kind of the resources that hold an identity provider. Each is named KIND/PROVIDER.
	ProviderKind = "skep.sso-provider"
	// ProviderSecretKind is the kind of the resources that hold the client secret of a provider. Each is named KIND/PROVIDER.
	ProviderSecretKind = "skep.sso-secret" //nolint:gosec // a name, not a credential
	// SessionKind is the kind of the resources that record a sign-in. Each is named KIND/EPOCH/CERTIFICATE-DIGEST.
	SessionKind = "skep.sso-session"
	// UserKind is the kind of the resources that hold the swarm's users. Each is named KIND/USER.
	UserKind = "skep.user"
	// UserAuthorityKind is the kind, and the name, of the resource that holds the certificate authority of
	// the users.
	UserAuthorityKind = "skep.user-authority"
)

// ownPrefix is the name prefix of the kinds and resources that hold Skep's internal state.
const ownPrefix = "skep."

// IsOwn reports whether the name of a kind or resource is reserved for Skep's internal state. It ignores case.
func IsOwn(name string) bool {
	return len(name) >= len(ownPrefix) && strings.EqualFold(name[:len(ownPrefix)], ownPrefix)
}

// The kinds of the resources for moves and restores of volumes, the backups of a slot, and where backups go.
const (
	TransferKind     = "skep.transfer"
	BackupKind       = "skep.backup"
	BackupTargetKind = "skep.backup-target"
)

// HTTPSKind is the kind and name of the resource that holds the settings of the HTTPS router.
const HTTPSKind = "skep.https"

// MaintenanceKind is the kind of the resources that keep the routes of a stack in maintenance. Each is named KIND/STACK.
const MaintenanceKind = "skep.maintenance"

// The kinds of the resources that hold the router's certificates, and what is needed to obtain them.
const (
	HTTPSKeysKind        = "skep.https-keys"
	HTTPSAccountKind     = "skep.https-account"
	HTTPSCertificateKind = "skep.https-certificate"
)

// StandbyKind is the kind of the resources that describe the standby copies of volumes.
const StandbyKind = "skep.standby"
