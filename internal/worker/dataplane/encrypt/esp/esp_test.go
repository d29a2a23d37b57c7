package esp

import "testing"

func TestMTU(t *testing.T) {
	for vxlan, want := range map[int]int{1450: 1424, 1430: 1404, 1451: 1424, 1454: 1428, 8950: 8924} {
		if got := mtu(vxlan); got != want {
			t.Errorf("%d inside VXLAN: %d, want %d", vxlan, got, want)
		}
	}
}
