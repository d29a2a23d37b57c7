package ports

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/network/portrange"
)

// Describe lists where clients reach a service with some published ports and labels, as in *:8080->80/tcp and
// https://shop.example.com. It ignores invalid labels, which status reports.
func Describe(published []*api.PortConfig, labels map[string]string) (list []string) {
	bound, _ := ReadBindings(labels)
	for _, r := range Ranges(published, bound) {
		p := r.First
		hosts := []string{"*"}
		if p.GetPublishMode() == api.PortConfig_HOST {
			hosts = []string{"its node"}
		}
		if addrs := bound.Texts(Of(p)); addrs != nil {
			hosts = addrs
		}
		number := r.Published()
		if p.GetPublishedPort() == 0 {
			number = "any"
		}
		for _, host := range hosts {
			if strings.Contains(host, ":") {
				host = "[" + host + "]"
			}
			list = append(list, fmt.Sprintf("%s:%s->%s", host, number, r.Targets()))
		}
	}
	if labels[routes.Label] == "" {
		return list
	}
	routed, _ := routes.Parse(labels)
	for _, r := range routed.Routes {
		list = append(list, "https://"+routes.Address(r))
	}
	return list
}

// Ranges returns the ranges of some ports whose members are bound to the same addresses.
func Ranges(published []*api.PortConfig, bound Bindings) []portrange.Range {
	return portrange.Of(published, func(a, b *api.PortConfig) bool { return slices.Equal(bound[Of(a)], bound[Of(b)]) })
}
