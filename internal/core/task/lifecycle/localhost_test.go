package lifecycle

import (
	"net/netip"
	"strings"
	"testing"
	"time"
)

func listeningAt(addresses ...string) (sockets []Socket) {
	for _, a := range addresses {
		sockets = append(sockets, Socket{Protocol: tcp, Addr: netip.MustParseAddrPort(a)})
	}
	return sockets
}

func TestAdviceForCheckOfLocalhost(t *testing.T) {
	const refused = "wget: can't connect to remote host: Connection refused"
	for _, c := range []struct {
		check, output string
		sockets       []Socket
		want          string
	}{
		{"wget -qO- http://localhost/", refused, listeningAt("0.0.0.0:80"), "127.0.0.1"},
		{"wget -q localhost:3000 2>/dev/null", "", listeningAt("127.0.0.1:3000", "[::]:80"), "127.0.0.1"},
		{"wget -qO- http://localhost/", "wget: server returned error: HTTP/1.1 503", listeningAt("0.0.0.0:80"), "start_period"},
		{"wget -qO- http://localhost/", refused, listeningAt("0.0.0.0:80", "[::]:80"), "start_period"},
		{"wget -qO- http://localhost:81/", refused, listeningAt("0.0.0.0:80"), "start_period"},
		{"wget -qO- http://app.localhost/", refused, listeningAt("0.0.0.0:80"), "start_period"},
	} {
		x := Exit{Code: 143, Unhealthy: true, NeverHealthyIn: time.Minute, HealthOutput: c.output}
		x.IPv4OnlyPort = IPv4OnlyPort([]string{"CMD-SHELL", c.check}, c.sockets)
		if _, text := x.Status(); !strings.Contains(text, c.want) {
			t.Errorf("%s with %v: %s", c.check, c.sockets, text)
		}
	}
}
