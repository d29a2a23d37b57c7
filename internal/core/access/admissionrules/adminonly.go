package admissionrules

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

const (
	logOption = "the log option "
	// defaultNice is the value of RLIMIT_NICE that allows the default priority, and no higher one.
	defaultNice = 20
)

// adminOnly lists the settings of a service, with their values, that only an admin may add or change. Unlike those of
// HostAccess, they give the service's programs nothing, so an operator may keep them while changing the rest.
func adminOnly(spec *api.ServiceSpec) []string {
	var list []string
	options := spec.GetTask().GetLogDriver().GetOptions()
	for _, key := range slices.Sorted(maps.Keys(options)) {
		unlimited := strings.HasSuffix(key, "max-size") && options[key] == "-1"
		if unlimited || !logOptionClasses().allows(key) {
			list = append(list, logOption+key+"="+options[key])
		}
	}
	for _, u := range spec.GetTask().GetContainer().GetUlimits() {
		usual := u.GetHard() == 0 || u.GetName() == "nice" && u.GetHard() > 0 && u.GetHard() <= defaultNice
		if !usual && !ulimitClasses().allows(strings.ToLower(u.GetName())) {
			list = append(list, fmt.Sprintf("the ulimit %s=%d", u.GetName(), u.GetHard()))
		}
	}
	// A lower score makes the kernel kill the processes of other services, or of the node, first.
	if score := spec.GetTask().GetContainer().GetOomScoreAdj(); score < 0 {
		list = append(list, fmt.Sprintf("the OOM score adjustment %d", score))
	}
	if o, err := containeropt.ReadOptions(spec.GetAnnotations().GetLabels()); err == nil && o.DisablesSELinux() {
		list = append(list, "the security option label=disable")
	}
	label := containeropt.OptionLabel("oom-score-adj")
	if score := strings.TrimSpace(spec.GetAnnotations().GetLabels()[label]); strings.HasPrefix(score, "-") {
		list = append(list, "the label "+label+"="+score)
	}
	return list
}

// AddedAdminOnly lists the settings of adminOnly that a service gains. old is nil for a new service.
func AddedAdminOnly(old, spec *api.ServiceSpec) []string {
	had := adminOnly(old)
	return slices.DeleteFunc(adminOnly(spec), func(setting string) bool { return slices.Contains(had, setting) })
}

// NetworkNeedsAdmin returns a setting of a network that requires the admin role, because it can connect containers to
// their host's networks, or "" if an operator may create the network. configured is set for a network that takes its
// configuration from another, or provides one.
func NetworkNeedsAdmin(driver string, options map[string]string, configured bool) string {
	switch {
	case configured:
		return "--config-from or --config-only"
	case driver != "" && driver != "overlay" && driver != "bridge":
		return "the driver " + driver
	}
	for _, key := range slices.Sorted(maps.Keys(options)) {
		interpreted := strings.HasPrefix(key, "com.docker.network.") || strings.HasPrefix(key, "skep.") // drivers ignore the others
		if interpreted && options[key] != "" && !networkOptionClasses().allows(key) {
			return "the option " + key
		}
	}
	return ""
}
