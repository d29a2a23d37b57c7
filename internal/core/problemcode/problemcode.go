// Package problemcode declares the codes of the problems and notes of status. Scripts rely on them, so a code is never
// renamed.
//
// Each block of this file is one row of the table in docs/reference/status.md, which `make generate` writes from it.
package problemcode

// Area: nodes.
const (
	NodeDown        = "node-down"
	NodeUnknown     = "node-unknown"
	NodeCannotStart = "node-cannot-start"
	NodeCloned      = "node-cloned"
	HostRequirement = "host-requirement"
)

// Area: managers.
const (
	ManagerUnreachable = "manager-unreachable"
	ManagerWithoutVote = "manager-without-vote"
	ManagerTooOld      = "manager-too-old"
	WorkerTooOld       = "worker-too-old"
	ManagersDistant    = "managers-distant"
	TwoManagers        = "two-managers"
	QuorumAtRisk       = "quorum-at-risk"
	QuorumLost         = "quorum-lost"
)

// Area: tasks.
const (
	TasksMissing         = "tasks-missing"
	ImportedNode         = "imported-node"
	TasksNotReady        = "tasks-not-ready"
	CrashLoop            = "crash-loop"
	GaveUp               = "gave-up"
	HealthCheckFailing   = "health-check-failing"
	PublishedPortClosed  = "published-port-closed"
	ProcessOutOfMemory   = "process-out-of-memory"
	LogServerUnreachable = "log-server-unreachable"
	InvalidLabel         = "invalid-label"
)

// Area: releases.
const (
	UpdatePaused         = "update-paused"
	UpdateBlocked        = "update-blocked"
	DeploymentFailed     = "deployment-failed"
	ReleaseUnstable      = "release-unstable"
	MigrationMissing     = "migration-missing"
	StackRollbackFailed  = "stack-rollback-failed"
	StackMixedVersions   = "stack-mixed-versions"
	FollowFailed         = "follow-failed"
	SecretRotationUndone = "secret-rotation-undone"
)

// Area: git.
const (
	GitCommitFailed    = "git-commit-failed"
	GitVariablesFailed = "git-variables-failed"
	GitServiceLeft     = "git-service-left"
	GitCommitHeld      = "git-commit-held"
	GitCommitOverdue   = "git-commit-overdue"
	GitUnreachable     = "git-unreachable"
)

// Area: placement and scaling.
const (
	MoveBlocked      = "move-blocked"
	AffinityViolated = "affinity-violated"
	ScaleLimited     = "scale-limited"
	ScaleNoMetrics   = "scale-no-metrics"
)

// Area: jobs.
const (
	JobFailed     = "job-failed"
	RunFailed     = "run-failed"
	RunSkipped    = "run-skipped"
	RunReplaced   = "run-replaced"
	ScheduleClock = "schedule-clock"
	ScheduleReset = "schedule-reset"
)

// Area: volumes.
const (
	VolumeWaiting       = "volume-waiting"
	VolumeUndecided     = "volume-undecided"
	VolumeSplit         = "volume-split"
	VolumeTwoWriters    = "volume-two-writers"
	VolumeLeftBehind    = "volume-left-behind"
	VolumeStartedEmpty  = "volume-started-empty"
	VolumeLost          = "volume-lost"
	VolumeNodeMissing   = "volume-node-missing"
	VolumeMoveBlocked   = "volume-move-blocked"
	StandbyMissing      = "standby-missing"
	StandbyStale        = "standby-stale"
	StandbyImage        = "standby-image"
	StandbyAvailable    = "standby-available"
	VolumeDiskFull      = "volume-disk-full"
	ClusterVolume       = "cluster-volume"
	DirectoryMissing    = "directory-missing"
	DirectoryLeftBehind = "directory-left-behind"
	DirectorySplit      = "directory-split"
	DirectoryStale      = "directory-stale"
	DirectoryTwoWriters = "directory-two-writers"
)

// Area: backups.
const (
	BackupFailed     = "backup-failed"
	BackupLate       = "backup-late"
	BackupIncomplete = "backup-incomplete"
	BackupWrongPath  = "backup-wrong-path"
	BackupMissing    = "backup-missing"
	BackupUnreadable = "backup-unreadable"
	BackupNotPruned  = "backup-not-pruned"
	BackupTestFailed = "backup-test-failed"
	BackupUntested   = "backup-untested"
	BackupTwoWriters = "backup-two-writers"
)

// Area: networks.
const (
	NetworkError       = "network-error"
	PathBlocked        = "path-blocked"
	PathMTU            = "path-mtu"
	UnencryptedTraffic = "unencrypted-traffic"
	SubnetOverlap      = "subnet-overlap"
	PortWithoutTask    = "port-without-task"
	PortAddressAbsent  = "port-address-absent"
	PortWithoutIPv6    = "port-without-ipv6"
	ReservedPort       = "reserved-port"
)

// Area: routes.
const (
	RouteNotServed   = "route-not-served"
	RouteWithoutTask = "route-without-task"
	RoutePortClosed  = "route-port-closed"
	RouteFailing     = "route-failing"
	RouteAuthMissing = "route-auth-missing"
	RouteAuthFailing = "route-auth-failing"
	RouterError      = "router-error"
	RouterMissing    = "router-missing"
	UINotServed      = "ui-not-served"
	UIAddress        = "ui-address"
)

// Area: HTTPS certificates.
const (
	CertificateMissing       = "certificate-missing"
	CertificateRenewalFailed = "certificate-renewal-failed"
	CertificateExpiring      = "certificate-expiring"
	CertificateAccount       = "certificate-account"
	CertificateSetup         = "certificate-setup"
)

// Area: security.
const (
	ClaimConflict   = "claim-conflict"
	TeamNodes       = "team-nodes"
	RootRotation    = "root-rotation"
	ImageNotTrusted = "image-not-trusted"
	UserCertificate = "user-certificate"
)

// Area: notifications.
const (
	NotifyFailing = "notify-failing"
)

// Area: notes.
const (
	Maintenance         = "maintenance"
	DeploymentRunning   = "deployment-running"
	VariableRolledBack  = "variable-rolled-back"
	ListensAtOneAddress = "listens-at-one-address"
	AnonymousVolume     = "anonymous-volume"
	VolumeSeparate      = "volume-separate"
	DirectorySeparate   = "directory-separate"
	VolumeUnused        = "volume-unused"
	BackupOmitsVolume   = "backup-omits-volume"
	NotBackedUp         = "not-backed-up"
	NoNotifications     = "no-notifications"
	BackupLeftover      = "backup-leftover"
	BackupWaiting       = "backup-waiting"
	BackupLongPause     = "backup-long-pause"
	BackupEnded         = "backup-ended"
	FilesSkipped        = "files-skipped"
	ReadOnlyCopy        = "read-only-copy"
	PrivilegedInput     = "privileged-input"
	StandbyKept         = "standby-kept"
	StandbyOneManager   = "standby-one-manager"
	GitPaused           = "git-paused"
	GitCommitWaiting    = "git-commit-waiting"
	GitWarnings         = "git-warnings"
	GitOtherService     = "git-other-service"
	GitJobMisplaced     = "git-job-misplaced"
	TaskOutOfMemory     = "task-out-of-memory"
	NodeRepaired        = "node-repaired"
	CredentialsExposed  = "credentials-exposed"
	BackupsOnWorker     = "backups-on-worker"
)
