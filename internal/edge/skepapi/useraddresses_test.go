package skepapi

import "testing"

// usersAt is a listener for users at one address, or at all if it is empty.
type usersAt struct {
	Users
	listen string
}

func (usersAt) Covers(host string) bool { return host != "uncovered" }
func (u usersAt) Listen(uint32) string  { return u.listen }

func TestServesAt(t *testing.T) {
	for _, c := range []struct {
		listen, host string
		want         bool
	}{
		{"", "203.0.113.1", true},
		{"", "uncovered", false},
		{"10.0.0.1", "10.0.0.1", true},
		{"10.0.0.1", "127.0.0.1", false},  // another interface
		{"10.0.0.1", "203.0.113.1", true}, // NAT
		{"10.0.0.1", "m1.example.com", false},
	} {
		a := new(API)
		a.Users = usersAt{listen: c.listen}
		if got := a.servesAt(c.host, 0); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
