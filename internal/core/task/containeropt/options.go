package containeropt

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/secretenv"
)

const (
	// OptionsLabel is the engine label of the nodes that apply service options. Docker Engines ignore those.
	OptionsLabel = "skep.options"
	// OptionsNewest is its value. Leaders of 1.2.0 compare it with the option that a service needs.
	OptionsNewest = "9"
)

// optionPrefix is the prefix of the service labels that Skep interprets.
const optionPrefix = "skep."

// secretEnvOption is the option of secretenv.Label.
const secretEnvOption = "secret.env"

// OptionLabel returns the service label for a `docker run` flag, given without its leading dashes.
func OptionLabel(flag string) string { return optionPrefix + flag }

// Options are container settings for which Docker's service spec has no field. They are stored as service labels:
// OptionLabel gives the key, and the value is the flag's argument. The zero value changes nothing.
type Options struct {
	Privileged  bool
	Devices     []Device
	CDI         []string // devices by their names in CDI, vendor.com/class=name
	DeviceRules []string // such as "c 188:* rwm"
	GPUs        *GPUs    // nil for none

	// The modes have Docker's names; "" is the default.
	PID, IPC, UTS, CgroupNS, UserNS string
	CgroupParent                    string

	// MAC is the hardware address in the node's own network, such as 02:11:22:33:44:55.
	MAC string

	ShmSize     int64 // bytes
	StorageSize int64 // bytes that a container may write to its own file system
	Domainname  string
	Groups      []string
	SecurityOpt []string
	Annotations map[string]string

	CPUs, Mems          string // of the cpuset
	CPUShares           int64
	CPUPeriod, CPUQuota int64 // µs
	RTPeriod, RTRuntime int64 // µs
	OOMKillDisable      bool
	OOMScoreAdj         *int64  // overrides the service spec's field unless nil
	Umask               *uint32 // of the main process; nil means the OCI runtime's default
	BlkioWeight         int64
	BlkioWeightDevice   []DeviceRate
	ReadBps, WriteBps   []DeviceRate // bytes a second
	ReadIOps, WriteIOps []DeviceRate // operations a second

	// PostStart runs in a new container before its task counts as running, PreStop before the stop signal.
	PostStart, PreStop []Hook
	// Ready decides whether the task gets traffic; nil for none.
	Ready *Probe
	// ReadyHost is the Host header of an HTTP probe; "" for localhost.
	ReadyHost string
	// CSI is set if the container is a CSI driver.
	CSI CSIService
	// SecretEnv lists the environment variables whose values are secrets.
	SecretEnv []secretenv.Entry
}

// optionReaders returns the parser of each option, keyed by flag.
func optionReaders(o *Options) map[string]func(value string) error {
	return map[string]func(string) error{
		"privileged":          truth(&o.Privileged),
		"device":              o.readDevices,
		"device-cgroup-rule":  list(&o.DeviceRules, checkDeviceRule),
		"gpus":                o.readGPUs,
		"pid":                 oneOf(&o.PID, "host"),
		"ipc":                 oneOf(&o.IPC, "private", "shareable", "none", "host"),
		"uts":                 oneOf(&o.UTS, "host"),
		"cgroupns":            oneOf(&o.CgroupNS, "private", "host"),
		"userns":              oneOf(&o.UserNS, UserNSAuto, "host"),
		"cgroup-parent":       text(&o.CgroupParent),
		"shm-size":            size(&o.ShmSize),
		storageOpt:            storageSize(&o.StorageSize),
		"domainname":          text(&o.Domainname),
		"mac-address":         hardware(&o.MAC),
		"group-add":           list(&o.Groups, nil),
		"security-opt":        list(&o.SecurityOpt, checkSecurityOpt),
		"annotation":          o.readAnnotations,
		"cpuset-cpus":         cpuset(&o.CPUs),
		"cpuset-mems":         cpuset(&o.Mems),
		"cpu-shares":          number(&o.CPUShares, 2, 262_144),
		"cpu-period":          number(&o.CPUPeriod, 1000, 1_000_000),
		"cpu-quota":           number(&o.CPUQuota, 1000, 1<<40),
		"cpu-rt-period":       number(&o.RTPeriod, 1, 1_000_000),
		"cpu-rt-runtime":      number(&o.RTRuntime, 1, 1_000_000),
		"oom-kill-disable":    truth(&o.OOMKillDisable),
		"oom-score-adj":       given(&o.OOMScoreAdj, func(n *int64) func(string) error { return number(n, -1000, 1000) }),
		"umask":               given(&o.Umask, mask),
		"blkio-weight":        number(&o.BlkioWeight, 10, 1000),
		"blkio-weight-device": rates(&o.BlkioWeightDevice, func(n *int64) func(string) error { return number(n, 10, 1000) }),
		"device-read-bps":     rates(&o.ReadBps, size),
		"device-write-bps":    rates(&o.WriteBps, size),
		"device-read-iops":    rates(&o.ReadIOps, count),
		"device-write-iops":   rates(&o.WriteIOps, count),
		postStart:             hooks(&o.PostStart),
		preStop:               hooks(&o.PreStop),
		readyOption:           probe(&o.Ready),
		ReadyHostOption:       probeHost(&o.ReadyHost),
		csiOption:             oneOf(&o.CSI.Role, CSINode, CSIController, CSIBoth),
		csiDriverOption:       o.CSI.readDriver,
		secretEnvOption:       o.readSecretEnv,
	}
}

func (o *Options) readSecretEnv(value string) (err error) {
	o.SecretEnv, err = secretenv.Parse(value)
	return err
}

// AllOptionLabels returns the labels of all options, sorted.
func AllOptionLabels() []string {
	var out []string
	for flag := range optionReaders(new(Options)) {
		out = append(out, OptionLabel(flag))
	}
	slices.Sort(out)
	return out
}

// knownOptions has the names of the options as its keys. Its functions are never called.
var knownOptions = optionReaders(new(Options)) //nolint:gochecknoglobals // constant, and too slow to build for each service

// OptionLabels returns the keys of a service's labels that are options, sorted, or nil if there are none.
func OptionLabels(labels map[string]string) []string {
	var out []string
	for label := range labels {
		if flag, isOption := strings.CutPrefix(label, optionPrefix); isOption && knownOptions[flag] != nil {
			out = append(out, label)
		}
	}
	slices.Sort(out)
	return out
}

// ReadOptions reads the options among a service's labels. An error names the label and its value.
func ReadOptions(labels map[string]string) (*Options, error) {
	o := new(Options)
	names := OptionLabels(labels)
	if len(names) == 0 {
		return o, nil
	}
	readers := optionReaders(o)
	for _, label := range names {
		err := readers[strings.TrimPrefix(label, optionPrefix)](labels[label])
		if err != nil && HoldsHooks(label) {
			return nil, model.Errorf(model.Invalid, "label %s: %v", label, err)
		}
		if err != nil {
			return nil, model.Errorf(model.Invalid, "label %s=%s: %v", label, shortened(labels[label]), err)
		}
	}
	if conflict := o.UserNSConflict(false); o.UserNS == UserNSAuto && conflict != "" {
		return nil, model.Errorf(model.Invalid, "label %s=%s cannot be combined with %s: remove one of them", OptionLabel("userns"), UserNSAuto,
			conflict)
	}
	return o, nil
}

// shortened truncates a value for an error message: seccomp profiles have thousands of characters.
func shortened(value string) string {
	const most = 80
	if r := []rune(value); len(r) > most {
		return string(r[:most]) + "…"
	}
	return value
}

// SameOptions reports whether the labels of two services give their containers the same options.
func SameOptions(a, b map[string]string) bool {
	if maps.Equal(a, b) {
		return true
	}
	names := OptionLabels(a)
	return slices.Equal(names, OptionLabels(b)) && !slices.ContainsFunc(names, func(l string) bool { return a[l] != b[l] })
}

// OptionList encodes the value of a multi-valued option: comma-separated, or as a JSON list if the comma-separated
// form would not round-trip.
func OptionList(values []string) string {
	value := strings.Join(values, ",")
	if back, err := splitList(value); err == nil && slices.Equal(back, values) {
		return value
	}
	b, err := json.Marshal(values)
	if err != nil { // marshaling strings cannot fail
		panic(err)
	}
	return string(b)
}

// splitList parses the output of OptionList.
func splitList(value string) ([]string, error) {
	values := strings.Split(value, ",")
	if strings.HasPrefix(strings.TrimSpace(value), "[") {
		values = nil
		if err := json.Unmarshal([]byte(value), &values); err != nil {
			return nil, model.Errorf(model.Invalid, "it begins with [ but is not a JSON array of strings: %v", err)
		}
	}
	if len(values) == 0 {
		return nil, model.Errorf(model.Invalid, "it has no value")
	}
	for i, v := range values {
		values[i] = strings.TrimSpace(v)
		if values[i] == "" {
			return nil, model.Errorf(model.Invalid, "one of its values is empty")
		}
	}
	return values, nil
}
