package accounts

import (
	"cmp"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// newAddress returns the record of a new file with the hosts and the port at which its user reaches the managers.
func newAddress(tx *store.Tx, req *skepv1.CertificateRequest) *skepv1.UserCertificate {
	s := tx.Snapshot()
	info := &skepv1.UserCertificate{
		Made: timestamppb.New(tx.Now()), Host: cmp.Or(req.GetHost(), req.GetManager()), Chosen: req.GetHost() != "",
		Port: cmp.Or(req.GetPort(), portOfUsers(s)),
	}
	addsHost := !info.GetChosen() && users.IsRemoteHost(req.GetConnected()) && req.GetConnected() != info.GetHost()
	if addsHost {
		info.Host, info.OtherHosts = req.GetConnected(), []string{info.GetHost()}
	}
	return info
}

// keepAddress fills in what a request for another file leaves open from the record of the previous one.
func keepAddress(want *skepv1.CertificateRequest, was *skepv1.UserCertificate) {
	want.Port = cmp.Or(want.GetPort(), was.GetPort())
	// With other hosts, the first is the one through which an admin was connected. It leads only to that manager.
	isOfSameManager := len(was.GetOtherHosts()) > 0 && was.GetOtherHosts()[0] == want.GetManager()
	switch {
	case was.GetChosen():
		want.Host = cmp.Or(want.GetHost(), was.GetHost())
	case isOfSameManager:
		want.Connected = cmp.Or(want.GetConnected(), was.GetHost())
	}
}

// checkAddress validates the host and port at which a user is to reach the managers.
func checkAddress(s *store.Snapshot, u *skepv1.User, req *skepv1.CertificateRequest) error {
	switch host := cmp.Or(req.GetHost(), req.GetManager()); {
	case host == "":
		return model.Invalidf("user %s: missing the host name or address at which the user reaches the managers", u.GetName())
	case !users.IsHost(host):
		return model.Invalidf("user %s: %q is not a valid manager host name or address: give it without port", u.GetName(), host)
	case req.GetPort() > 65535:
		return model.Invalidf("invalid port %d", req.GetPort())
	}
	return admission.CheckUsersPort(s, req.GetPort())
}

// portOfUsers returns the port that most users have, which a new one gets.
func portOfUsers(s *store.Snapshot) uint32 {
	best, uses := uint32(usersPort), map[uint32]int{}
	for _, u := range users.Users(s) {
		for _, c := range u.GetCertificates() {
			if c.GetPort() == 0 { // a link
				continue
			}
			uses[c.GetPort()]++
			if uses[c.GetPort()] > uses[best] {
				best = c.GetPort()
			}
		}
	}
	return best
}
