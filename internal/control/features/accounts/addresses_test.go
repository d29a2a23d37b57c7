package accounts_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/fakeidp"
)

func TestAddressesOfFiles(t *testing.T) {
	s, ctx := newSSOSwarm(t), t.Context()
	request := func(user, host, connected string) *skepv1.CertificateRequest {
		req := new(skepv1.CertificateRequest)
		if user == "keyed" {
			req = certificateRequest(t, time.Hour)
		}
		req.Host, req.Connected, req.Manager = host, connected, "10.0.0.1"
		return req
	}
	want := func(hosts string) func(*skepv1.UserCertificateResponse, error) string {
		return func(resp *skepv1.UserCertificateResponse, err error) (digest string) {
			t.Helper()
			info := resp.GetInfo()
			if got := strings.Join(append([]string{info.GetHost()}, info.GetOtherHosts()...), " "); got != hosts {
				t.Errorf("got %q, %v, want %s", got, err, hosts)
			}
			return info.GetDigest()
		}
	}
	renew := func(user, host, connected string) (*skepv1.UserCertificateResponse, error) {
		return s.RenewUser(ctx, &skepv1.RenewUserRequest{Name: user, Certificate: request(user, host, connected)})
	}
	want("10.0.0.1")(s.AddUser(ctx, &skepv1.AddUserRequest{Name: "keyed", Role: "admin", Certificate: request("keyed", "", "")}))
	for _, unusable := range []string{"", "10.0.0.1", "localhost", "a.localhost", "127.0.1.1", "::1", "0.0.0.0", "fe80::1%eth0", "my_server"} {
		want("10.0.0.1")(renew("keyed", "", unusable))
	}
	digest := want("m1 10.0.0.1")(renew("keyed", "", "m1"))
	own := wire.WithPrincipal(ctx, &skepv1.Person{User: "keyed", Certificate: digest})
	want("m1 10.0.0.1")(s.RenewOwnCertificate(own, &skepv1.RenewOwnCertificateRequest{Csr: fakeidp.NewCSR(t)}))
	rule := &skepv1.SignInRule{Provider: "people", Claims: []string{"groups=shop"}}
	want("m1 10.0.0.1")(s.AddUser(ctx, &skepv1.AddUserRequest{Name: "devs", Sso: rule, Certificate: request("devs", "", "m1")}))
	for _, user := range []string{"keyed", "devs"} {
		want("m1 10.0.0.1")(renew(user, "", "")) // on a manager's socket
		want("m2 10.0.0.1")(renew(user, "", "m2"))
		elsewhere := request(user, "", "")
		elsewhere.Manager = "10.0.0.2"
		want("10.0.0.2")(s.RenewUser(ctx, &skepv1.RenewUserRequest{Name: user, Certificate: elsewhere}))
		want("chosen")(renew(user, "chosen", "m2"))
		want("chosen")(renew(user, "", "m2"))
	}
}
