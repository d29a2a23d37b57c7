// Package labels declares every label that begins with "skep.": its key, the objects that it belongs on, and its valid
// values. It finds bad values, unknown keys and labels in the wrong place. The packages that act on a label read it
// themselves, so a stored bad value keeps its meaning. The package keeps no state.
package labels

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/image/autoupdate"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netmap"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/task/affinity"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/core/task/restartdelay"
	"github.com/skep-dev/skep/internal/core/task/secretenv"
)

// Object is a kind of object that has labels.
type Object string

// The objects that Skep's labels belong on. Engine is the daemon of a node, as in `docker node inspect`.
const (
	Service   Object = "service"
	Container Object = "container"
	Volume    Object = "volume"
	Network   Object = "network"
	Swarm     Object = "swarm"
	Node      Object = "node"
	Engine    Object = "engine"
	Task      Object = "task"
	Secret    Object = "secret"
	Config    Object = "config"
)

// Label declares one label.
type Label struct {
	// Key is the label's name. If it ends in a dot, it stands for all names that begin with it.
	Key string
	On  []Object
	// Values describes the valid values, in Markdown. It is empty for a label that only Skep sets.
	Values string

	// check returns an error that names the label and its valid values; nil accepts any value. stack is the name of
	// the object's stack.
	check func(key, value, stack string) error
}

// All returns the declarations of all labels.
func All() []Label {
	service, network, swarm := []Object{Service}, []Object{Network}, []Object{Swarm}
	return slices.Concat([]Label{
		{volumespec.StayLabel, service, "`true`, `false`", checkBool},
		{volumespec.HostDirsLabel, service, "list of absolute paths", checkHostDirs},
		{volumespec.MoveDataLabel, service, "`true`, `false`", checkBool},
		{volumespec.BackupLabel, service, "cron expression, such as `0 3 * * *`, or `off`", checkBackup},
		{backups.IncludeLabel, service, "list of paths in the container", checkBackup},
		{backups.ExcludeLabel, service, "list of paths in the container", checkBackup},
		{backups.ZoneLabel, service, "time zone, such as `Europe/Berlin`", checkBackup},
		{backups.TargetLabel, service, "name of a backup target", checkBackup},
		{backups.KeepLabel, service, "list such as `24h,7d,4w,6m,2y`", checkBackup},
		{backups.ModeLabel, service, "`pause`, `stop`, `hooks`, `dump`", checkBackup},
		{volumespec.BackupDumpLabel, service, "shell command", checkBackup},
		{volumespec.BackupBeforeLabel, service, "shell command, or a JSON list of hooks", checkBackup},
		{volumespec.BackupAfterLabel, service, "shell command, or a JSON list of hooks", checkBackup},
		{volumespec.BackupTestLabel, service, "shell command", checkBackup},
		{backups.TestIntervalLabel, service, "number of hours, days, weeks or months, such as `3m`", checkBackup},
		{volumespec.BeforeDeployLabel, service, "`true`, `false`", checkBool},
		{volumespec.StandbyIntervalLabel, []Object{Service, Task}, "duration from `5s` to `24h`", checkStandby},
		{volumespec.StandbyPauseLabel, service, "duration from `200ms` to `30s`", checkStandby},
		{volumespec.FenceLabel, service, "`true`, `false`", checkBool},
		{workload.RunOnceLabel, service, "`true`, `false`", checkBool},
		{volumespec.FilesLabel, []Object{Service, Volume}, "`copy`", checkFiles},
		{containeropt.NoDefaultLabel, service, "list of `read-only`, `no-new-privileges`, `cap-drop`, `userns`, `all`", checkNoDefault},
		{netspec.ReachLabel, service, "list of `SERVICE[:PORT]`", checkReach},
		{netspec.EgressAlias, service, "`none`, or a list of address ranges and ports", checkEgress},
		{netspec.EgressLabel, service, "`none`, or a list of address ranges and ports", checkEgress},
		{netspec.PublishAddressLabel, service, "list of `PORT[/PROTOCOL]=ADDRESS`", checkBindings},
		{netspec.MeshSourceLabel, []Object{Service, Network, Engine}, "`keep`, `masquerade`", checkMeshSource},
		{secretspec.NoRestartLabel, service, "list of the service's secrets", nil},
		{secretenv.Label, service, "list of `NAME` or `NAME=TARGET`", checkOption},
		{apigrant.Label, service, "`discovery`, `viewer`, `operator`", checkAPILevel},
		{apigrant.StacksLabel, service, "`*`, or a list of stacks", checkAPIStacks},
		{routes.Label, service, "list of `HOST[/PATH][=PORT]`", checkRoute},
		{routes.RedirectLabel, service, "list of host names", checkRoute},
		{routes.BackendLabel, service, "`http`, `h2c`, `https`", checkRoute},
		{routes.StripLabel, service, "`true`, `false`", checkRoute},
		{routes.AllowLabel, service, "list of address ranges", checkRoute},
		{routes.UsersLabel, service, "name of a secret", checkRoute},
		{routes.AllowPathsLabel, service, "list of paths", checkRoute},
		{routes.UsersPathsLabel, service, "list of paths", checkRoute},
		{routes.ForwardLabel, service, "`true`, `false`", checkRoute},
		{routes.PreflightLabel, service, "`true`, `false`", checkRoute},
		{routes.OnErrorsLabel, service, "`fail`, `report`, `ignore`", checkRoute},
		{routes.CertificateLabel, service, "name of a secret", checkRoute},
		{routes.TimeoutLabel, service, "time, such as `5m`", checkRoute},
		{routes.AuthLabel, service, "`HOST[/PATH][?QUERY]`", checkRoute},
		{routes.AuthHeadersLabel, service, "list of header names", checkRoute},
		{routes.AuthPathsLabel, service, "list of paths", checkRoute},
		{routes.AuthServerLabel, service, "`true`, `false`", checkRoute},
		{routes.SessionCookiesLabel, service, "list of prefixes of cookie names", checkRoute},
		{routes.HeaderLabelPrefix, service, "value of the header; empty to remove it", checkRoute},
		{routes.CompressLabel, service, "`true`, `false`", checkRoute},
		{routes.StickyLabel, service, "`true`, `false`", checkRoute},
		{routes.RateLimitLabel, service, "`REQUESTS/PERIOD`, such as `100/m`", checkRoute},
		{routes.RateLimitPathsLabel, service, "list of paths", checkRoute},
		{routes.DownloadPauseLabel, service, "time from `1s` to `24h`", checkRoute},
		{workload.ScaleLabel, service, "`MIN..MAX`, with `cpus=NUMBER`, `requests=NUMBER` or both", checkScale},
		{workload.ScheduleLabel, service, "cron expression, such as `30 2 * * *`", checkSchedule},
		{jobs.ZoneLabel, service, "time zone, such as `Europe/Berlin`", checkSchedule},
		{jobs.OverlapLabel, service, "`skip`, `wait`, `replace`", checkSchedule},
		{jobs.LateLabel, service, "time, such as `1h`", checkSchedule},
		{jobs.TimeoutLabel, service, "time, such as `30m`", checkSchedule},
		{workload.NotifyLabel, service, "`none`", checkNotify},
		{workload.MinReadyLabel, service, "number of tasks", checkMinReady},
		{workload.RebalanceLabel, service, "`true`, `false`", checkBool},
		{workload.WithLabel, service, "list of services", checkAffinity},
		{workload.ApartLabel, service, "list of services", checkAffinity},
		{workload.CanaryLabel, service, "`N`, `N%` or `all`, then optionally `promote=TIME` and `share=N%`", checkCanary},
		{workload.RollbackLabel, service, "`stack`, `rerun`", checkRollback},
		{workload.FollowLabel, service, "cron expression, such as `0 4 * * *`", checkFollow},
		{containeropt.RelabelLabel, service, "list of `TARGET:z` or `TARGET:Z`", checkRelabel},
		{volumespec.CopiesLabel, []Object{Volume}, "`shared`, `separate`, `auto`", checkCopies},
		{netspec.ClosedLabel, network, "`true`, `false`", checkBool},
		{netspec.SharedLabel, network, "`true`, `false`", checkBool},
		{model.SwarmNameLabel, swarm, "up to 40 letters, digits, `.`, `-` and `_`", checkSwarmName},
		{netspec.EncryptLabel, swarm, "`all`, `wireguard` or `none`", checkEncrypt},
		{netspec.InternetLabel, swarm, "`true`", checkInternet},
		{nodespec.DistanceLabel, swarm, "time up to `500ms`", checkDistance},
		{netspec.RotateLabel, swarm, "any value", nil},
		{netmap.DataAddrLabel, []Object{Engine}, "IP address", nil},
	}, options(), internal())
}

func checkStandby(key, value, _ string) error { return standby.CheckLabel(key, value) }

func checkBackup(key, value, _ string) error { return backups.CheckLabel(key, value) }

// options declares the labels that stand for flags of `docker run`. containeropt.ReadOptions reads their values.
func options() []Label {
	var out []Label
	for _, o := range []struct{ flag, values string }{
		{"annotation", "list of `KEY=VALUE`"},
		{"blkio-weight", "10 to 1000"},
		{"blkio-weight-device", "list of `DEVICE:WEIGHT`"},
		{"cgroup-parent", "cgroup path"},
		{"cgroupns", "`private`, `host`"},
		{"cpu-period", "1000 to 1000000 (µs)"},
		{"cpu-quota", "at least 1000 (µs)"},
		{"cpu-rt-period", "1 to 1000000 (µs)"},
		{"cpu-rt-runtime", "1 to 1000000 (µs)"},
		{"cpu-shares", "2 to 262144"},
		{"cpuset-cpus", "numbers and ranges, such as `0-2,4`"},
		{"cpuset-mems", "numbers and ranges, such as `0-2,4`"},
		{"csi", "`node`, `controller`, `both`"},
		{"csi.driver", "name of the driver"},
		{"device", "list of `PATH[:PATH[:PERMISSIONS]]` or CDI names"},
		{"device-cgroup-rule", "list of rules, such as `c 188:* rwm`"},
		{"device-read-bps", "list of `DEVICE:SIZE`"},
		{"device-read-iops", "list of `DEVICE:NUMBER`"},
		{"device-write-bps", "list of `DEVICE:SIZE`"},
		{"device-write-iops", "list of `DEVICE:NUMBER`"},
		{"domainname", "domain name"},
		{"gpus", "`all`, a number, or `device=0,1`"},
		{"group-add", "list of group names or IDs"},
		{"ipc", "`private`, `shareable`, `none`, `host`"},
		{"mac-address", "unicast MAC address"},
		{"oom-kill-disable", "`true`, `false`"},
		{"oom-score-adj", "-1000 to 1000"},
		{"pid", "`host`"},
		{"post-start", "shell command, or a JSON list of hooks"},
		{"pre-stop", "shell command, or a JSON list of hooks"},
		{"privileged", "`true`, `false`"},
		{"ready", "`http://:PORT/PATH`, `tcp://:PORT`, or a command"},
		{"ready.host", "host name, optionally with a port"},
		{"security-opt", "list of `no-new-privileges`, `seccomp=…`, `apparmor=PROFILE`, `label=…`, `systempaths=unconfined`"},
		{"shm-size", "size, such as `1g`"},
		{"storage-opt", "`size=SIZE`"},
		{"umask", "octal, 0 to 0777"},
		{"userns", "`auto`, `host`"},
		{"uts", "`host`"},
	} {
		out = append(out, Label{containeropt.OptionLabel(o.flag), []Object{Service}, o.values, checkOption})
	}
	return out
}

// internal declares the labels that only Skep sets.
func internal() []Label {
	var out []Label
	add := func(on []Object, keys ...string) {
		for _, key := range keys {
			out = append(out, Label{Key: key, On: on})
		}
	}
	add([]Object{Engine}, containeropt.CDILabel, netspec.EncryptionLabel, netspec.ESPEpochLabel, imagespec.ImagesLabel, netspec.IsolatesLabel,
		nodespec.LacksLabel, nodespec.LeaseLabel, feature.LevelLabel, containeropt.StorageLabel, ports.ManagerLabel, netspec.PoliciesLabel,
		containeropt.OptionsLabel, "skep.probes", netspec.AddressesLabel, netspec.SubnetsLabel, nodespec.ProtectsLabel, containeropt.UserNSLabel,
		netspec.WireGuardKeyLabel, apigrant.NodeLabel, routespec.RouterLabel, imagespec.LayersPortLabel, ports.DaemonLabel)
	add([]Object{Engine}, netspec.LocalAddrLabel, netspec.AdvertiseAddrLabel, hostdirs.StaleLabel, model.GitLabel, grants.DaemonPathsLabel)
	add([]Object{Engine}, nodespec.CrashLabel, nodespec.RepairLabel, netspec.IPv6HostLabel, netspec.NoIPv6Label)
	add([]Object{Engine, Task}, model.NoRootLabel)
	add([]Object{Task}, containeropt.AllowedLabel, containeropt.HardenedLabel, workload.ReplacesLabel, workload.StartsBesideLabel,
		volumespec.FormerMountsLabel, workload.EvictedLabel, volumespec.VolumeFenceLabel, model.ConfinedLabel, "skep.trust")
	add([]Object{Secret}, secretspec.FormerSecretLabel, secretspec.SecretVersionLabel, secretspec.VariableLabel, secretspec.RotatedLabel)
	add([]Object{Config}, secretspec.FormerConfigLabel, secretspec.ConfigVersionLabel)
	add([]Object{Secret, Config}, volumespec.FilesSourceLabel, secretspec.RemovedLabel)
	add([]Object{Task}, secretspec.SkippedLabel, routespec.ExposedPortLabel)
	add([]Object{Service}, workload.RunLabel, workload.AttachLabel, workload.DefaultsLabel)
	add([]Object{Task}, workload.MoveToLabel, workload.MovesLabel, workload.MoveFailedLabel, workload.CanaryTaskLabel)
	add([]Object{Task}, workload.OptionalOverlapLabel, workload.ProtectedLabel)
	add([]Object{Task}, workload.FailedLabel, workload.StopReasonLabel, workload.FailedNodesLabel, workload.FailuresLabel)
	add([]Object{Task}, restartdelay.Label, lifecycle.SlotZeroLabel)
	add([]Object{Engine}, restartdelay.BootLabel, nodespec.CannotStartLabel)
	add([]Object{Node}, nodespec.DrainLabel)
	add([]Object{Service, Container, Volume}, Import)
	add([]Object{Service}, ImportStopped, ImportSocket, ImportTrial, Adopted, AdoptedImage)
	add([]Object{Volume}, ImportSource, volumespec.ImplicitLabel, stackcopies.VolumeLabel)
	add([]Object{Service}, volumespec.KeptFilesLabel)
	return out
}

func checkRoute(key, value, _ string) error { return routes.CheckLabel(key, value) }

func checkScale(_, value, _ string) error {
	_, err := autoscale.Parse(value)
	return err
}

func checkSchedule(key, value, _ string) error { return jobs.CheckLabel(key, value) }

func checkNotify(key, value, _ string) error {
	if value != workload.NotifyNone {
		return fmt.Errorf("label %s=%s: its only value is %s; to get notifications, remove the label", key, value, workload.NotifyNone)
	}
	return nil
}

func checkMinReady(_, value, _ string) error {
	_, err := workload.ParseMinReady(value)
	return err
}

func checkAffinity(key, value, stack string) error {
	_, err := affinity.ParseNames(key, value, stack)
	return err
}

func checkCanary(_, value, _ string) error {
	_, err := workload.ParseCanary(value)
	return err
}

func checkRollback(key, value, _ string) error {
	if value != history.RollbackStack && value != history.RollbackRerun {
		return fmt.Errorf("label %s=%s must be %s, or %s for a job; to roll back only this service, remove the label",
			key, value, history.RollbackStack, history.RollbackRerun)
	}
	return nil
}

func checkFollow(_, value, _ string) error { return autoupdate.CheckLabel(value) }

func checkRelabel(_, value, _ string) error {
	_, err := containeropt.ReadRelabel(value)
	return err
}

func checkBool(key, value, _ string) error {
	if value != "true" && value != "false" {
		return fmt.Errorf("label %s=%s must be true or false", key, value)
	}
	return nil
}

func checkFiles(key, value, _ string) error {
	if value != volumespec.FilesCopy {
		return fmt.Errorf("label %s=%s must be %s", key, value, volumespec.FilesCopy)
	}
	return nil
}

func checkAPILevel(_, value, _ string) error {
	_, err := apigrant.ParseLevel(value)
	return err
}

func checkAPIStacks(_, value, _ string) error {
	_, err := apigrant.ParseStacks(value)
	return err
}

func checkOption(key, value, _ string) error {
	_, err := containeropt.ReadOptions(map[string]string{key: value})
	return err
}

func checkBindings(key, value, _ string) error {
	_, err := ports.ReadBindings(map[string]string{key: value})
	return err
}

func checkMeshSource(key, value, _ string) error {
	return netspec.CheckMeshSource(map[string]string{key: value})
}

func checkNoDefault(key, value, _ string) error {
	if _, err := (containeropt.Hardening{}).Without(containeropt.NoDefaults(map[string]string{key: value})); err != nil {
		return fmt.Errorf("label %s=%s: %w, or all", key, value, err)
	}
	return nil
}

func checkReach(key, value, stack string) error {
	if _, err := netpolicy.ParseSources(value, stack); err != nil {
		return fmt.Errorf("label %s: %w", key, err)
	}
	return nil
}

func checkEgress(key, value, _ string) error {
	if _, err := netpolicy.ParseEgress(value); err != nil {
		return fmt.Errorf("label %s: %w", key, err)
	}
	return nil
}

func checkDistance(_, value, _ string) error {
	_, err := nodespec.ParseDistance(value)
	return err
}

func checkSwarmName(key, value, _ string) error {
	if err := model.CheckSwarmName(value); err != nil {
		return fmt.Errorf("label %s: %w", key, err)
	}
	return nil
}

func checkEncrypt(key, value, _ string) error {
	if !slices.Contains([]string{netspec.EncryptAll, netspec.WireGuard, netspec.EncryptNone}, value) {
		return fmt.Errorf("label %s=%s of the swarm: its value must be %s, %s or %s",
			key, value, netspec.EncryptAll, netspec.WireGuard, netspec.EncryptNone)
	}
	return nil
}

func checkInternet(key, value, _ string) error {
	if value != "true" {
		return fmt.Errorf("label %s=%s of the swarm: its only value is true; to turn it off, remove the label", key, value)
	}
	return nil
}

// The labels in which skep import keeps its progress.
const (
	// Import marks a service that is suspended, a helper container, and a copied volume.
	Import = "skep.import"
	// ImportStopped says when a service of Docker was stopped, and which hosts have its volumes.
	ImportStopped = "skep.import.stopped"
	// ImportSocket is the path of Skep's socket, which a service mounts where its files name Docker's.
	ImportSocket = "skep.import.socket"
	// ImportTrial marks a service that was started with --live.
	ImportTrial = "skep.import.trial"
	// Adopted marks a service that comes from a Compose project. The value is the ID of its node.
	Adopted = adoptedspec.Label
	// AdoptedImage marks such a service while it has the image that it had then. The value lists the digests of that image in
	// registries.
	AdoptedImage = imagecopies.OriginalsLabel
	// ImportSource is the name of Docker's volume that an adoption has copied.
	ImportSource = "skep.import.source"
)
