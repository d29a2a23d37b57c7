package policy

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

const logOption = "the log option "

// operatorLogOptions returns the log options that an operator may set to any value. The others make a node's daemon
// connect to an address or read a file, or are not known.
func operatorLogOptions() []string {
	return []string{
		"max-size", "max-file", "compress", "cache-max-size", "cache-max-file", "cache-compress", "mode", "max-buffer-size",
		"labels", "labels-regex", "env", "env-regex", "tag", "syslog-facility", "syslog-format",
		"fluentd-async", "fluentd-async-connect", "fluentd-async-reconnect-interval", "fluentd-buffer-limit", "fluentd-retry-wait",
		"fluentd-max-retries", "fluentd-sub-second-precision", "fluentd-request-ack", "fluentd-write-timeout", "fluentd-read-timeout",
		"gelf-compression-type", "gelf-compression-level", "gelf-tcp-max-reconnect", "gelf-tcp-reconnect-delay",
	}
}

// adminOnly lists the settings of a service, with their values, that only an admin may add or change. Unlike those of
// HostAccess, they give the service's programs nothing, so an operator may keep them while changing the rest.
func adminOnly(spec *api.ServiceSpec) []string {
	var list []string
	options := spec.GetTask().GetLogDriver().GetOptions()
	for _, key := range slices.Sorted(maps.Keys(options)) {
		unlimited := strings.HasSuffix(key, "max-size") && options[key] == "-1"
		if unlimited || !slices.Contains(operatorLogOptions(), key) {
			list = append(list, logOption+key+"="+options[key])
		}
	}
	// A lower score makes the kernel kill the processes of other services, or of the node, first.
	if score := spec.GetTask().GetContainer().GetOomScoreAdj(); score < 0 {
		list = append(list, fmt.Sprintf("the OOM score adjustment %d", score))
	}
	if o, err := model.ReadOptions(spec.GetAnnotations().GetLabels()); err == nil && o.DisablesSELinux() {
		list = append(list, "the security option label=disable")
	}
	label := model.OptionLabel("oom-score-adj")
	if score := strings.TrimSpace(spec.GetAnnotations().GetLabels()[label]); strings.HasPrefix(score, "-") {
		list = append(list, "the label "+label+"="+score)
	}
	return list
}

// NetworkNeedsAdmin returns a setting of a network that requires the admin role, because it can connect containers to
// their host's networks, or "" if an operator may create the network. configured is set for a network that takes its
// configuration from another, or provides one.
func NetworkNeedsAdmin(driver string, options map[string]string, configured bool) string {
	const bridgeName = "com.docker.network.bridge.name"
	switch {
	case configured:
		return "--config-from or --config-only"
	case driver != "" && driver != "overlay" && driver != "bridge":
		return "the driver " + driver
	case options[bridgeName] != "":
		return "the option " + bridgeName
	default:
		return ""
	}
}
