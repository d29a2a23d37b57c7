package feature

import (
	"iter"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// Level is a feature level: a version number for the records in a swarm's state. Managers of different Skep versions
// work together, so a swarm is at the newest level that all its managers support. Records and fields of a newer level
// must not be written; check store.Snapshot.Allows first.
type Level uint32

const (
	// LevelBase is the level of managers that advertise none: Skep 0.2.0 and earlier.
	LevelBase Level = 1
	// LevelStops is the level of managers that stop when they encounter data from a newer version. Earlier managers
	// skipped such data, so their state diverged.
	LevelStops Level = 2
	// LevelClients adds the records that users of Docker's files and tools need beyond Docker's own.
	LevelClients Level = 3
	// LevelPolicies adds access control, admission rules and network policies.
	LevelPolicies Level = 4
	// LevelSafety adds the records that protect the data and the releases of applications.
	LevelSafety Level = 5
	// LevelHosts adds what differs between hosts: ports that are bound to an address, and the timing of elections.
	LevelHosts Level = 6
	// LevelTeams adds teams, and the roles and settings that keep them apart.
	LevelTeams Level = 7
	// LevelHTTPS adds the HTTPS router, its certificates, and the ownership of host names.
	LevelHTTPS Level = 8
	// LevelWorkloads adds schedules, moves of tasks, autoscaling, canaries and notifications.
	LevelWorkloads Level = 9
	// LevelStorage adds moves and backups of volumes, plugins on all nodes, and cluster volumes.
	LevelStorage Level = 10
	// LevelEvents adds the event timeline, and deployments that the leader runs.
	LevelEvents Level = 11
	// LevelVolumes replaces the volume records of slots by one record for each volume.
	LevelVolumes Level = 12
	// LevelRoutes adds guards for paths, the judgment of routes by their responses, changes of the ACME account, and
	// budgets for services and configs.
	LevelRoutes Level = 13
	// LevelPipelines adds the messages of deployments, and users who renew their own certificates.
	LevelPipelines Level = 14
	// LevelPrimarySlots adds the record of which slot has the data of a service.
	LevelPrimarySlots Level = 15
	// LevelProjects adds the volumes and host directories that a deployment creates for the bind mounts of a compose project.
	LevelProjects Level = 16
	// LevelHomes adds the stored home of a volume, and volumes that all replicas share.
	LevelHomes Level = 17
	// LevelReleases adds deployments from git, stored variables, the consent to builds, and the record of a deployment
	// that was rolled back in part.
	LevelReleases Level = 18
	// LevelSignIn adds single sign-on, and the options of routes such as forward authentication.
	LevelSignIn Level = 19
	// LevelStandby adds standby copies of volumes, and failovers to them.
	LevelStandby Level = 20
	// LevelSafeguards has all that version 1.1 adds, such as standbys that are kept as the last copy of their data.
	LevelSafeguards Level = 21
	// LevelRecovery has all that version 1.2 adds, such as the compose files that an imported stack remembers.
	LevelRecovery Level = 22

	// LevelNewest is the newest level that this version supports.
	LevelNewest = LevelRecovery
)

// LevelSpec lists what a level introduces.
type LevelSpec struct {
	Level Level
	// Since is the first version of Skep that supports the level; "" for LevelBase.
	Since string
	// Kinds are the internal resource kinds that the level introduces.
	Kinds []string
	// Fields are the full names of the fields that the level introduces. Users cannot set them at a lower level, and
	// other writers must check Allows. The fields of ReportedFields are not included.
	Fields []protoreflect.FullName
	// Settings are the fields that the level adds to Skep's own records and requests. An older leader would ignore them.
	Settings []protoreflect.FullName
}

func teamSettings() []protoreflect.FullName {
	var names []protoreflect.FullName
	for name := range strings.FieldsSeq(`
		SwarmPolicy.teams ChangeTeamRequest.team ApplyPolicyRequest.sections
		User.teams PolicyUser.teams AddUserRequest.teams ChangeUserRequest.teams
		RuleSetting.team ChangePoliciesRequest.team
		ChangeConsentsRequest.team ChangeConsentsRequest.stack ChangeConsentsRequest.warn ChangeConsentsRequest.dry_run
		Amounts.volumes Amounts.networks Amounts.secrets StackLimit.warn SetLimitRequest.team SetLimitRequest.warn SetLimitRequest.remove
		StackDefaults.team StackDefaults.warn ChangeDefaultsRequest.team ChangeDefaultsRequest.warn
		TrustRule.team TrustRule.stack TrustRule.warn ChangeTrustRequest.team ChangeTrustRequest.stack ChangeTrustRequest.warn
		OutwardRule.team OutwardRule.warn ClosedNetworks.network ClosedNetworks.team ClosedNetworks.stack ClosedNetworks.warn
		ChangeNetPoliciesRequest.team ChangeNetPoliciesRequest.stack ChangeNetPoliciesRequest.warn`) {
		names = append(names, protoreflect.FullName("skep.v1."+name))
	}
	return names
}

// Levels returns all levels, starting with LevelBase. Anything that is not listed belongs to LevelBase.
func Levels() []LevelSpec {
	return []LevelSpec{
		{Level: LevelBase, Kinds: []string{
			"skep.heartbeat", "skep.join-token", "skep.key-rotation", "skep.unlock-peers",
			model.RolloutKind, // older managers preserve it, and a leader detects what they changed meanwhile
			model.EndedDeploymentsKind, model.VolumeSettingsKind, model.DismissedPathsKind, model.RestoredStateKind,
			model.AutoPruneKind, model.ReleaseDefaultsKind, // a new swarm stores them before it has a level; their content needs one
		}},
		{Level: LevelStops, Since: "0.3.0", Kinds: []string{model.LevelKind}},
		{Level: LevelClients, Since: "0.4.0", Kinds: []string{model.ConsentKind, "skep.images", "skep.registry-login"}},
		{
			Level: LevelPolicies, Since: "0.5.0", Kinds: []string{
				model.AdmissionKind, model.RevisionKind, model.StackKind, model.UserKind, model.UserAuthorityKind, model.NetPolicyKind,
				model.TrustKind, model.SignaturesKind, model.LimitKind, model.DefaultsKind,
			},
		},
		{Level: LevelSafety, Since: "0.6.0", Kinds: []string{model.SlotVolumesKind}},
		{Level: LevelHosts, Since: "0.7.0"},
		{Level: LevelTeams, Since: "0.8.0", Kinds: []string{model.PolicyKind, model.SocketApprovalKind}, Settings: teamSettings()},
		{
			Level: LevelHTTPS, Since: "0.9.0",
			Kinds:    []string{model.HTTPSKind, model.HTTPSKeysKind, model.HTTPSAccountKind, model.HTTPSCertificateKind},
			Settings: []protoreflect.FullName{"skep.v1.SwarmPolicy.hosts"},
		},
		{
			Level: LevelWorkloads, Since: "0.10.0", Kinds: []string{model.JobKind, model.NotifyKind, model.FollowKind},
			Settings: []protoreflect.FullName{"skep.v1.StackHistory.rollback"},
		},
		{
			Level: LevelStorage, Since: "0.11.0", Kinds: []string{model.TransferKind, model.BackupKind, model.BackupTargetKind},
			Settings: []protoreflect.FullName{"skep.v1.SlotVolumes.held", "skep.v1.SlotVolumes.guarded"},
		},
		{Level: LevelEvents, Since: "0.12.0", Kinds: []string{model.EventsKind, model.DeploymentKind}},
		{Level: LevelVolumes, Since: "0.19.0", Kinds: []string{model.VolumeKind, model.VolumeIndexKind}},
		{Level: LevelRoutes, Since: "0.20.0", Settings: []protoreflect.FullName{
			"skep.v1.HTTPSSettings.public_port", "skep.v1.HTTPSSettings.trusted_headers", "skep.v1.HTTPSSettings.on_errors",
			"skep.v1.EnableHTTPSRequest.public_port", "skep.v1.EnableHTTPSRequest.trusted_headers", "skep.v1.EnableHTTPSRequest.on_errors",
			"skep.v1.Amounts.services", "skep.v1.Amounts.configs",
		}},
		{Level: LevelPipelines, Since: "0.22.0", Settings: []protoreflect.FullName{
			"skep.v1.DeploymentOptions.message", "skep.v1.ServiceRevision.message", "skep.v1.User.self_renew",
			"skep.v1.AddUserRequest.self_renew", "skep.v1.ChangeUserRequest.self_renew", "skep.v1.RenewOwnCertificateRequest.csr",
		}},
		{Level: LevelPrimarySlots, Since: "0.24.0", Kinds: []string{model.PrimarySlotKind}},
		{Level: LevelProjects, Since: "0.26.0", Kinds: []string{model.HostDirKind, model.BindUsesKind}},
		{Level: LevelHomes, Since: "0.27.0", Settings: []protoreflect.FullName{
			"skep.v1.VolumeRecord.home_node_id", "skep.v1.SetVolumeProtectionRequest.wait_after_node_removal",
		}},
		{
			Level: LevelReleases, Since: "0.28.0", Kinds: []string{model.GitKind, model.VariablesKind},
			Settings: []protoreflect.FullName{"skep.v1.StackHistory.failed"},
		},
		{
			Level: LevelSignIn, Since: "0.29.0", Kinds: []string{model.ProviderKind, model.SessionKind},
			Settings: []protoreflect.FullName{
				"skep.v1.User.sso", "skep.v1.User.session_epoch", "skep.v1.PolicyUser.sso", "skep.v1.AddUserRequest.sso",
				"skep.v1.ChangeUserRequest.sso",
			},
		},
		{Level: LevelStandby, Since: "0.30.0", Kinds: []string{model.StandbyKind}, Settings: []protoreflect.FullName{
			"skep.v1.VolumeRecord.superseded_ids", "skep.v1.VolumeTransfer.standby", "skep.v1.VolumeTransfer.node_is_off",
		}},
		{Level: LevelSafeguards, Since: "1.1.0", Kinds: []string{
			model.ProjectVolumeKind, model.ProviderSecretKind, model.DeploymentHistoryKind,
		}, Settings: []protoreflect.FullName{
			"skep.v1.GitSource.profiles", "skep.v1.GitRecord.hold", "skep.v1.GitRecord.accepted", "skep.v1.GitRecord.plan_request",
			"skep.v1.GitStatus.warnings", "skep.v1.GitStatus.replaced", "skep.v1.GitStatus.blocked_by", "skep.v1.GitStatus.plan",
			"skep.v1.PutGitRequest.pause", "skep.v1.ControlGitRequest.accept", "skep.v1.ControlGitRequest.plan", "skep.v1.ControlGitRequest.hold",
			"skep.v1.SlotSelector.ignore_standby", "skep.v1.Standby.checked_files", "skep.v1.VolumeRecord.predecessors",
			"skep.v1.BackupTarget.swarm_requests", "skep.v1.SwarmPolicy.grants",
			"skep.v1.StackVariables.authors", "skep.v1.ServiceRollouts.created_level", "skep.v1.PlanStackRequest.only_privileges",
			"skep.v1.AutoPrune.on",
			"skep.v1.Event.problem", "skep.v1.Announcement.announced_at",
			"skep.v1.HTTPSSettings.ui", "skep.v1.ServeUIRequest.ui", "skep.v1.SignInSession.browser", "skep.v1.UserCertificate.public",
			"skep.v1.IdentityProvider.has_secret", "skep.v1.IdentityProvider.callback_port", "skep.v1.AddProviderRequest.client_secret",
			"skep.v1.UserCertificate.other_hosts",
			"skep.v1.GitRecord.hook_digest", "skep.v1.GitRecord.wakes", "skep.v1.GitRecord.rolls_back", "skep.v1.GitRecord.protect",
			"skep.v1.GitRecord.apply_sync", "skep.v1.GitRecord.apply_commit", "skep.v1.GitStatus.summary_id", "skep.v1.GitStatus.apply",
			"skep.v1.PutGitRequest.rolls_back", "skep.v1.PutGitRequest.protect", "skep.v1.ControlGitRequest.apply_variables",
			"skep.v1.ControlGitRequest.rolls_back", "skep.v1.ControlGitRequest.protect", "skep.v1.ControlGitRequest.held_commit",
			"skep.v1.GitRecord.requester", "skep.v1.NotifyTarget.deployments", "skep.v1.NotificationItem.url",
		}},
		{Level: LevelRecovery, Since: "1.2.0", Kinds: []string{
			model.ImportedProjectKind,
			model.DismissedPlacesKind,
			model.NotifySettingsKind,
			model.RestoreHoldKind,
			model.RecoveryKind,
			model.FormerManagerKind,
		}, Settings: []protoreflect.FullName{
			"skep.v1.BackupTarget.all", "skep.v1.DefaultsRelease.release", "skep.v1.Rollout.abandoned",
			"skep.v1.StackVariables.previous", "skep.v1.SetVariablesRequest.restore",
			"skep.v1.RestoreVolumeRequest.replace", "skep.v1.RestoreVolumeRequest.path",
			"skep.v1.GitRecord.left", "skep.v1.ControlGitRequest.dismiss_left",
			"skep.v1.DeploymentOptions.skip_backup", "skep.v1.ControlGitRequest.skip_backup", "skep.v1.GitRecord.skip_backup_sync",
			"skep.v1.DeploymentHistory.data_changes", "skep.v1.DeploymentHistory.reruns",
		}},
	}
}

// ReportedFields returns the fields of the state that LevelBase did not have and that only describe a status or an
// author, by their full names. Every manager keeps them, and none depends on them, so they need no level.
func ReportedFields() []protoreflect.FullName {
	return []protoreflect.FullName{
		"docker.swarmkit.v1.TaskStatus.reason", "docker.swarmkit.v1.NodeStatus.reason",
		"skep.v1.StatusReason.codes", "skep.v1.StatusReason.subject", "skep.v1.StatusReason.checksum", "skep.v1.StatusReason.output",
		"skep.v1.StatusReason.memory_holders", "skep.v1.MemoryHolder.service_id", "skep.v1.MemoryHolder.bytes",
		"skep.v1.JoinToken.made_by",
	}
}

// LevelLabel is the engine label that advertises the level that a node supports as a manager.
const LevelLabel = "skep.level"

// LevelOf returns the level that a node supports, according to its description.
func LevelOf(d *api.NodeDescription) Level {
	n, err := strconv.ParseUint(d.GetEngine().GetLabels()[LevelLabel], 10, 32)
	if err != nil {
		return LevelBase
	}
	return max(Level(n), LevelBase)
}

// Manages reports whether a node is a manager, including one that is being promoted or demoted.
func Manages(n *api.Node) bool {
	return n.GetRole() == api.NodeRole_MANAGER || n.GetSpec().GetDesiredRole() == api.NodeRole_MANAGER
}

// CommonLevel returns the newest level that all managers among the nodes support, the newest that any of them
// supports, and the managers that do not support the latter.
func CommonLevel(nodes iter.Seq[*api.Node]) (common, newest Level, behind []*api.Node) {
	var managers []*api.Node
	for n := range nodes {
		if Manages(n) {
			managers = append(managers, n)
			newest = max(newest, LevelOf(n.GetDescription()))
		}
	}
	common = newest
	for _, n := range managers {
		if l := LevelOf(n.GetDescription()); l < newest {
			common, behind = min(common, l), append(behind, n)
		}
	}
	return max(common, LevelBase), max(newest, LevelBase), behind
}

// SinceVersion returns the first version of Skep that supports a level, or "" if the level is unknown.
func SinceVersion(l Level) string {
	for _, news := range Levels() {
		if news.Level == l {
			return news.Since
		}
	}
	return ""
}

// KindLevel returns the level that introduced an internal resource kind. If no level lists the kind, ok is false.
func KindLevel(kind string) (l Level, ok bool) {
	for _, news := range Levels() {
		if slices.Contains(news.Kinds, strings.ToLower(kind)) {
			return news.Level, true
		}
	}
	return 0, false
}
