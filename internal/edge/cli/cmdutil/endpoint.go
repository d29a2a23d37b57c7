package cmdutil

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// otherManagersKey is the metadata of a docker context that lists further managers. Docker and older clients ignore it.
const otherManagersKey = "SkepOtherManagers"

// Endpoint is the address of a daemon's API and its connection settings.
type Endpoint struct {
	Host string
	// Engine is set if the daemon is a Docker Engine, which is reached over SSH through the docker client.
	Engine bool

	others        []string // further managers of the same swarm
	serverName    string   // the name to expect in the server's certificate; empty means that of Host
	ca, cert, key string   // TLS files of a context; empty means none
	file          *ContextFile
	path          string // of file
}

// Hosts returns Host, and the other managers that the client knows.
func (e Endpoint) Hosts() []string { return append([]string{e.Host}, e.others...) }

// at returns the endpoint of one of the hosts. The swarm records only the first for a user, and every manager has that
// name in its certificate.
func (e Endpoint) at(host string) Endpoint {
	if first, err := url.Parse(e.Host); err == nil && e.hasOwnTLS() {
		e.serverName = first.Hostname()
	}
	e.Host, e.others = host, nil
	return e
}

func (e Endpoint) check() error {
	for _, host := range e.Hosts() {
		if err := CheckClientHost(host); err != nil {
			return err
		}
	}
	return nil
}

// listEndpoint returns the endpoint of an address, or of several that are separated by commas.
func listEndpoint(list string) (Endpoint, error) {
	hosts := strings.Split(list, ",")
	for i := range hosts {
		hosts[i] = strings.TrimSpace(hosts[i])
	}
	incomplete := slices.IndexFunc(hosts, func(host string) bool { return !strings.Contains(host, "://") })
	switch {
	case len(hosts) == 1, incomplete >= 0 && strings.HasPrefix(list, "unix://"): // a path may have a comma
		hosts = []string{list}
	case incomplete >= 0:
		return Endpoint{}, fmt.Errorf("host %q is not an address: give each in full, as in ssh://root@server1,ssh://root@server2",
			hosts[incomplete])
	}
	e := Endpoint{Host: hosts[0], others: hosts[1:]}
	return e, e.check()
}

// NewDockerMeta returns a context without a name for one or more managers.
func NewDockerMeta(description string, hosts []string) DockerMeta {
	meta := DockerMeta{Metadata: map[string]any{"Description": description}, Endpoints: map[string]DockerEndpoint{"docker": {Host: hosts[0]}}}
	if len(hosts) > 1 {
		meta.Metadata[otherManagersKey] = strings.Join(hosts[1:], ",")
	}
	return meta
}

// endpoint returns the addresses of a context.
func (m DockerMeta) endpoint() Endpoint {
	e := Endpoint{Host: m.Endpoints["docker"].Host}
	if others, _ := m.Metadata[otherManagersKey].(string); others != "" {
		e.others = strings.Split(others, ",")
	}
	return e
}
