package netspec

import "testing"

// Naming [::] for a port that is open anyway must not replace tasks.
func TestSameAddresses(t *testing.T) {
	for values, want := range map[[2]string]bool{
		{"", "80=::"}: true, {"80=::1", "80=::1,81=::"}: true, {"", "80=::1"}: false, {"80/tcp=::1", "80/tcp=::1,80=::"}: false,
	} {
		a, b := map[string]string{PublishAddressLabel: values[0]}, map[string]string{PublishAddressLabel: values[1]}
		if SameAddresses(a, b) != want {
			t.Errorf("%q: want %t", values, want)
		}
	}
}
