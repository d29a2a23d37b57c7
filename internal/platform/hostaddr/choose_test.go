package hostaddr

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
)

func TestChoose(t *testing.T) {
	const droplet = "203.0.113.5 eth0 default, 10.19.0.5 eth0"
	for name, c := range map[string]struct {
		host, want string
		internet   bool
	}{
		"anchor address":       {host: droplet, want: "203.0.113.5"},
		"private network":      {host: droplet + ", 10.114.0.2 eth1, 10.114.0.9 eth1", want: "10.114.0.2"},
		"across the Internet":  {host: droplet + ", 10.114.0.2 eth1", internet: true, want: "203.0.113.5"},
		"two private networks": {host: droplet + ", 10.1.0.2 eth1, 10.2.0.2 eth2", want: "10.1.0.2 10.2.0.2"},
		"virtual machines":     {host: droplet + ", 192.168.122.1 virbr0 virtual", want: "203.0.113.5"},
		"cable and Wi-Fi":      {host: "192.168.1.6 wlan0, 192.168.1.5 eth0 default", want: "192.168.1.5"},
		"VPN for all traffic":  {host: "10.8.0.2 wg0 default virtual, 192.168.1.5 eth0", want: "192.168.1.5"},
		"both families":        {host: "2001:db8::1 eth0 default, 203.0.113.5 eth0 default", want: "203.0.113.5"},
		"only IPv6 is routed":  {host: "100.64.3.4 eth0, 2001:db8::1 eth0 default", want: "2001:db8::1"},
		"no route":             {host: "203.0.113.5 eth0, 2001:db8::1 eth0", want: "203.0.113.5"},
	} {
		var all []Address
		for text := range strings.SplitSeq(c.host, ",") {
			f := strings.Fields(text)
			all = append(all, Address{netip.MustParseAddr(f[0]), f[1], slices.Contains(f, "default"), slices.Contains(f, "virtual")})
		}
		best, _ := Choose(all, c.internet)
		var got []string
		for _, a := range best {
			got = append(got, a.IP.String())
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %v, want %s", name, got, c.want)
		}
	}
}
