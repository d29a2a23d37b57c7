package composegen

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// attach adds the networks of a service to its definition.
func (f *file) attach(service *mapping, serviceKey string, attachments []swarm.NetworkAttachmentConfig) {
	if len(attachments) == 1 && (attachments[0].Target == "host" || attachments[0].Target == "none") {
		service.set("network_mode", attachments[0].Target)
		return
	}
	var long mapping
	var short words
	for _, a := range attachments {
		var settings mapping
		settings.set("aliases", words(slices.DeleteFunc(slices.Clone(a.Aliases), func(alias string) bool { return alias == serviceKey })))
		if !slices.Contains(a.Aliases, serviceKey) && !netspec.PredefinedNetwork(a.Target) {
			settings.put("use_service_name_alias", false)
		}
		settings.set("driver_opts", sorted(a.DriverOpts))
		key := f.external(&f.networks, a.Target)
		if long.put(key, settings); len(settings) == 0 {
			short = append(short, key)
		}
	}
	switch {
	case len(short) != len(long):
		service.set("networks", long)
	case !slices.Equal(short, words{"default"}):
		service.set("networks", short)
	}
}

// ports returns the published ports, in the short syntax where that can express them.
func ports(e *swarm.EndpointSpec) (list []any) {
	if e == nil {
		return nil
	}
	for _, p := range e.Ports {
		if p.Name == "" && p.PublishMode != swarm.PortConfigPublishModeHost && p.PublishedPort != 0 {
			short := fmt.Sprintf("%d:%d/%s", p.PublishedPort, p.TargetPort, p.Protocol)
			list = append(list, strings.TrimSuffix(strings.TrimSuffix(short, "/tcp"), "/"))
			continue
		}
		var long mapping
		long.set("name", p.Name)
		long.set("target", p.TargetPort)
		if p.PublishedPort != 0 {
			long.set("published", strconv.Itoa(int(p.PublishedPort)))
		}
		long.set("protocol", p.Protocol)
		long.set("mode", p.PublishMode)
		list = append(list, long)
	}
	return list
}
