// Package startable finds the settings with which no node can start a container, whatever its image and its host. Managers
// refuse them in new specs, agents reject a task with one before the task that it replaces stops, and the runtime applies
// the same rules to all containers. The package has no state.
package startable

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// Faults returns one Invalid error for each impossible setting of a service's tasks. It skips values with templates.
// hostNetwork is set if the tasks use the network of their node.
func Faults(service *api.Annotations, task *api.TaskSpec, hostNetwork bool) []error {
	options, err := containeropt.ReadOptions(service.GetLabels())
	if err != nil { // the check of labels reports it
		options = new(containeropt.Options)
	}
	c, limits := task.GetContainer(), task.GetResources().GetLimits()
	faults := []error{
		CheckMemory(limits.GetMemoryBytes(), task.GetResources().GetReservations().GetMemoryBytes()),
		CheckCPUs(limits.GetNanoCpus()),
		CheckDirectory(c.GetDir()),
		checkSeccomp(c.GetPrivileges().GetSeccomp()),
	}
	if options.OOMScoreAdj == nil {
		faults = append(faults, CheckOOMScore(c.GetOomScoreAdj()))
	}
	if options.UTS != "host" {
		faults = append(faults, checkName("hostname", c.GetHostname()), checkName("domain name", options.Domainname))
	}
	if c.GetStopSignal() != "" {
		_, err := Signal(c.GetStopSignal())
		faults = append(faults, err)
	}
	for _, key := range slices.Sorted(maps.Keys(c.GetSysctls())) {
		faults = append(faults, CheckSysctl(key, hostNetwork, options.IPC == "host"))
	}
	for _, u := range c.GetUlimits() {
		faults = append(faults, CheckUlimit(u.GetName(), u.GetSoft(), u.GetHard()))
	}
	for _, ref := range c.GetSecrets() {
		faults = append(faults, checkOwner(ref.GetFile()))
	}
	for _, ref := range c.GetConfigs() {
		faults = append(faults, checkOwner(ref.GetFile()))
	}
	faults = slices.Concat(faults,
		each(slices.Concat(c.GetCapabilityAdd(), c.GetCapabilityDrop()), CheckCapability),
		each(c.GetEnv(), CheckVariable),
		each(slices.Concat(c.GetCommand(), c.GetArgs()), checkArgument),
		each(c.GetHosts(), checkHost),
		each(c.GetDnsConfig().GetNameservers(), checkNameServer),
		each(c.GetMounts(), checkMount),
	)
	return slices.DeleteFunc(faults, func(err error) bool { return err == nil })
}

func each[T any](values []T, check func(T) error) (results []error) {
	for _, v := range values {
		results = append(results, check(v))
	}
	return results
}

func isTemplate(text string) bool { return strings.Contains(text, "{{") }

// CheckDirectory refuses a relative working directory.
func CheckDirectory(dir string) error {
	if dir != "" && !path.IsAbs(dir) {
		return model.Invalidf("the working directory '%s' is invalid, it needs to be an absolute path", dir)
	}
	return nil
}

// CheckVariable refuses an entry that no environment can have. The error omits the value, which may be secret.
func CheckVariable(entry string) error {
	switch name, _, _ := strings.Cut(entry, "="); {
	case name == "":
		return model.Invalidf("invalid environment variable: it has no name: write NAME=VALUE")
	case strings.ContainsRune(entry, 0):
		return model.Invalidf("invalid environment variable %q: it has a NUL byte: pass binary data in a config or a secret", name)
	default:
		return nil
	}
}

func checkArgument(arg string) error {
	if strings.ContainsRune(arg, 0) {
		return model.Invalidf("the command has a NUL byte, which no argument can have: remove it")
	}
	return nil
}

func checkName(what, name string) error {
	const most = 64 // the kernel's limit
	if len(name) > most && !isTemplate(name) {
		return model.Invalidf("the %s %s has %d bytes: shorten it to at most %d", what, name, len(name), most)
	}
	return nil
}

func checkSeccomp(s *api.Privileges_SeccompOpts) error {
	if s.GetMode() == api.Privileges_SeccompOpts_CUSTOM && len(s.GetProfile()) > 0 && !json.Valid(s.GetProfile()) {
		return model.Invalidf("the seccomp profile is not valid JSON: pass the content of the profile's file")
	}
	return nil
}

func checkHost(entry string) error {
	if len(strings.Fields(entry)) < 2 {
		return model.Invalidf("host entry %q is not an address and a name", entry)
	}
	return nil
}

// NameServer parses the address of a DNS server.
func NameServer(text string) (netip.Addr, error) {
	addr, err := netip.ParseAddr(text)
	if err != nil {
		return addr, model.Invalidf("name server %q is not an IP address", text)
	}
	return addr, nil
}

func checkNameServer(text string) error {
	_, err := NameServer(text)
	return err
}

// Owner returns the user and the group of the file of a secret or a config, which may be nil.
func Owner(file *api.FileTarget) (uid, gid int, err error) {
	uid, err = strconv.Atoi(cmp.Or(file.GetUid(), "0"))
	if err != nil {
		return 0, 0, model.Invalidf("file %s: uid %q is not a number", file.GetName(), file.GetUid())
	}
	gid, err = strconv.Atoi(cmp.Or(file.GetGid(), "0"))
	if err != nil {
		return 0, 0, model.Invalidf("file %s: gid %q is not a number", file.GetName(), file.GetGid())
	}
	return uid, gid, nil
}

func checkOwner(file *api.FileTarget) error {
	_, _, err := Owner(file)
	return err
}
