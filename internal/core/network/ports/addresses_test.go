package ports

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/core/network/netspec"
)

func TestReadBindings(t *testing.T) {
	for value, want := range map[string]string{
		"": "map[]",
		"5432=127.0.0.1, 53/UDP = 10.0.0.5,8080=[::1]": "map[5432/tcp:[127.0.0.1] 8080/tcp:[::1] 53/udp:[10.0.0.5]]",
		"80=::1,80=::ffff:10.0.0.5,80/tcp=10.0.0.5":    "map[80/tcp:[10.0.0.5 ::1]]",
		"80=127.0.0.1,80=0.0.0.0":                      "map[]",
		"127.0.0.1:5432":                               "write PORT[/PROTOCOL]=ADDRESS",
		"0=127.0.0.1":                                  "from 1 to 65535",
		"80=127.0.0.1,":                                `"": write PORT`,
		"80/http=127.0.0.1":                            "must be tcp, udp or sctp",
		"80=localhost":                                 `"localhost" is not an IP address`,
		"80=fe80::1":                                   "link-local",
		"80/sctp=::1":                                  "write an IPv4 address",
	} {
		b, err := ReadBindings(map[string]string{netspec.PublishAddressLabel: value})
		if got := fmt.Sprint(b); err == nil && got != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %s, %v; want %s", value, got, err, want)
		}
	}
}

func FuzzReadBindings(f *testing.F) {
	f.Add("5432=127.0.0.1,53/udp=10.0.0.5,8080=[::1]")
	f.Fuzz(func(t *testing.T, value string) {
		b, _ := ReadBindings(map[string]string{netspec.PublishAddressLabel: value})
		for port, addrs := range b {
			if port.Number == 0 || len(addrs) == 0 || !addrs[0].IsValid() || addrs[0].IsUnspecified() {
				t.Errorf("%q binds %s to %v", value, port, addrs)
			}
		}
	})
}
