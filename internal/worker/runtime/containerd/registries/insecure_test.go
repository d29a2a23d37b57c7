package registries

import "testing"

func TestInsecure(t *testing.T) {
	s := Settings{Insecure: []string{"registry.test", "10.1.0.0/16", "other.test:5000", "fd00::/64"}}
	for host, want := range map[string]bool{
		"registry.test": true, "registry.test:5000": true, "other.test:5000": true, "other.test": false, "other.test:5001": false,
		"10.1.2.3": true, "10.1.2.3:5000": true, "10.2.2.3:5000": false, "[fd00::1]:5000": true, "[fd01::1]:5000": false,
		"localhost": true, "localhost:5000": true, "127.0.0.9:5000": true, "[::1]:5000": true,
		"docker.io": false, "": false,
	} {
		if got := s.insecure(t.Context(), host); got != want {
			t.Errorf("insecure(%q) = %t, want %t", host, got, want)
		}
	}
}
