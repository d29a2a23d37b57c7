package kernel

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
)

func TestOnlyLeftoversOfDockerAreReplaced(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root")
	}
	device := func(name string, flags net.Flags) *netlink.Vxlan {
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.Flags = name, flags
		return &netlink.Vxlan{LinkAttrs: attrs, VxlanId: 4097, Port: 4789}
	}
	for _, tt := range []struct {
		existing *netlink.Vxlan
		want     error
	}{
		{device("vx-001001-wrlqp", 0), nil},
		{device("vx-001001-wrlqp", net.FlagUp), syscall.EEXIST},
		{device("flannel.4097", 0), syscall.EEXIST},
	} {
		path := filepath.Join(t.TempDir(), "net")
		if err := MakeNamespace(path); err != nil {
			t.Fatal(err)
		}
		var got error
		err := WithinPath(path, func(netns.NsHandle) error {
			if err := netlink.LinkAdd(tt.existing); err != nil {
				return err
			}
			got = addVXLAN(new(netlink.Handle), device("vx4097", 0))
			return nil
		})
		if err := errors.Join(err, RemoveNamespace(path)); err != nil {
			t.Fatal(err)
		}
		if !errors.Is(got, tt.want) {
			t.Errorf("beside %s (%v): got %v, want %v", tt.existing.Name, tt.existing.Flags, got, tt.want)
		}
	}
}
