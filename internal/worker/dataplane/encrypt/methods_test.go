package encrypt

import (
	"errors"
	"slices"
	"testing"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// fake encrypts all networks, or none.
type fake struct {
	labels []string
	broken error
	asked  []string // for which networks
}

func (f *fake) Labels() []string { return f.labels }

func (f *fake) Transport(*skepv1.LocalNode, *skepv1.OverlayNetwork) (Transport, error) {
	return Transport{Device: "fk", MTU: func(vxlan int) int { return vxlan - 1 }}, f.broken
}

func (f *fake) Ensure(_ Plan, networks []*skepv1.OverlayNetwork, _ *kernel.Report) ([]*skepv1.OverlayNetwork, error) {
	f.asked = ids(networks)
	if f.broken != nil {
		return nil, f.broken
	}
	return networks, nil
}

func (f *fake) Update(Plan, netplan.Plan, bool) (bool, error) { return f.broken == nil, f.broken }
func (f *fake) Tidy(Plan, *kernel.Report) error               { return f.broken }
func (f *fake) Close(bool) error                              { return f.broken }

func network(id, how string) *skepv1.OverlayNetwork {
	return &skepv1.OverlayNetwork{Id: id, Name: id, Encrypted: how != "", Encryption: how}
}

// A network that requires encryption is ready only if its method reports so, whatever is broken or unknown.
func TestNeverUnencrypted(t *testing.T) {
	broken := errors.New("broken")
	undecided := network("undecided", "")
	undecided.Encrypted = true
	works, fails := &fake{}, &fake{broken: broken}
	ms := Methods{{[]string{"works"}, works}, {[]string{"fails"}, fails}}
	all := []*skepv1.OverlayNetwork{
		network("clear", ""), network("a", "works"), network("b", "fails"), network("c", "later"), undecided, network("d", "works"),
	}
	ready, err := ms.Ensure(Plan{State: netplan.NewState()}, all, &kernel.Report{Repair: true})
	if got := ids(ready); !slices.Equal(got, []string{"clear", "a", "d"}) {
		t.Errorf("links are made for %q", got)
	}
	if !errors.Is(err, broken) || model.KindOf(err) != model.Unimplemented {
		t.Errorf("it says %v", err)
	}
	if !slices.Equal(works.asked, []string{"a", "d"}) || !slices.Equal(fails.asked, []string{"b"}) {
		t.Errorf("the methods were asked for %q and %q", works.asked, fails.asked)
	}
	for _, n := range all {
		tr, err := ms.Transport(nil, n)
		if want := n.GetId() == "clear" || n.GetEncryption() == "works"; (err == nil) != want || n.GetEncrypted() && tr.Device == "vx" {
			t.Errorf("network %s: %+v, %v", n.GetId(), tr, err)
		}
	}
}

func TestLabels(t *testing.T) {
	silent, one := &fake{labels: []string{"key=1"}}, &fake{labels: []string{netspec.EncryptionLabel + "=one", "epoch=2"}}
	two := &fake{labels: []string{"key=3", netspec.EncryptionLabel + "=two,three"}}
	for _, c := range []struct {
		methods Methods
		want    []string
	}{
		{},
		{Methods{{[]string{"s"}, silent}}, nil},
		{Methods{{[]string{"o"}, one}, {[]string{"s"}, silent}}, []string{netspec.EncryptionLabel + "=one", "epoch=2", "key=1"}},
		{Methods{{[]string{"o"}, one}, {[]string{"t"}, two}}, []string{netspec.EncryptionLabel + "=one,two,three", "epoch=2", "key=3"}},
	} {
		if got := c.methods.Labels(); !slices.Equal(got, c.want) {
			t.Errorf("%q, want %q", got, c.want)
		}
	}
}

// A network whose encryption is pending keeps its unencrypted links, even if its method is broken.
func TestPendingEncryption(t *testing.T) {
	for _, broken := range []error{nil, errors.New("broken")} {
		method, n := &fake{broken: broken}, network("a", "fake")
		n.EncryptionPending = true
		ms := Methods{{[]string{"fake"}, method}}
		ready, err := ms.Ensure(Plan{State: netplan.NewState()}, []*skepv1.OverlayNetwork{n}, &kernel.Report{Repair: true})
		if len(ready) != 1 || len(method.asked) != 1 || !errors.Is(err, broken) {
			t.Errorf("%q are ready and %q set up: %v", ids(ready), method.asked, err)
		}
		if transport, err := ms.Transport(nil, n); err != nil || transport.Device != "vx" {
			t.Errorf("the device is %q: %v", transport.Device, err)
		}
	}
}

func TestContainerMTU(t *testing.T) {
	transport := Transport{MTU: func(vxlan int) int { return vxlan - 80 }}
	ipv6 := []*skepv1.OverlaySubnet{{Subnet: "fd00::/64"}}
	for want, n := range map[int]*skepv1.OverlayNetwork{
		1370: {Encryption: netspec.WireGuardVXLAN},
		1400: {Encryption: netspec.WireGuard, Mtu: 1400},
		1220: {Encryption: netspec.WireGuardVXLAN, Mtu: 1300},
		1280: {Encryption: netspec.WireGuardVXLAN, Mtu: 1300, Subnets: ipv6},
	} {
		if got := transport.ContainerMTU(n, 1450); got != want {
			t.Errorf("%v has the MTU %d, want %d", n, got, want)
		}
	}
}
