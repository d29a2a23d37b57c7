package ports

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/https/routes"
)

// Describe lists where clients reach a service with some published ports and labels, as in *:8080->80/tcp and
// https://shop.example.com. It ignores invalid labels, which status reports.
func Describe(published []*api.PortConfig, labels map[string]string) (list []string) {
	bound, _ := ReadBindings(labels)
	for _, p := range published {
		hosts := []string{"*"}
		if p.GetPublishMode() == api.PortConfig_HOST {
			hosts = []string{"its node"}
		}
		if addrs := bound.Texts(Of(p)); addrs != nil {
			hosts = addrs
		}
		number := fmt.Sprint(p.GetPublishedPort())
		if p.GetPublishedPort() == 0 {
			number = "any"
		}
		for _, host := range hosts {
			if strings.Contains(host, ":") {
				host = "[" + host + "]"
			}
			list = append(list, fmt.Sprintf("%s:%s->%d/%s", host, number, p.GetTargetPort(), strings.ToLower(p.GetProtocol().String())))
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
