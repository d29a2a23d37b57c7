package skepapi

import (
	"context"
	"net/http"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// servingWait is how long a response waits until this manager serves users.
const servingWait = 5 * time.Second

// Users is this manager's listener for the swarm's users.
type Users interface {
	// Serving waits until this manager serves users on a port, and returns an error if it does not. Trust holds
	// the PEM certificates, besides the user CA, that clients need to verify the manager there.
	Serving(ctx context.Context, port uint32) (trust []byte, err error)
	// Covers reports whether users could verify this manager at a host. Only a configured certificate prevents that.
	Covers(host string) bool
	// Listen returns the only address at which this manager serves users on a port; empty if it is not limited to one.
	Listen(port uint32) string
}

// Browsers provides web UI access for users to whom an administrator gave a link.
type Browsers interface {
	// Page returns where the link of a user with a role leads. The request's host and port are set only if they were chosen.
	Page(settings *skepv1.HTTPSSettings, role string, req *skepv1.CertificateRequest) (LinkPage, error)
}

// LinkPage is the address of the web UI for one link.
type LinkPage struct {
	URL string
	// OtherHosts can replace the host of the URL. They are set if that is the one through which the caller is connected.
	OtherHosts []string
	// Listen and Port are where the daemon listens for the browser. They are zero if a router or a proxy receives it.
	Listen   string
	Port     uint32
	Warnings []string
}

func (a *API) userEndpoints() []Endpoint {
	return []Endpoint{
		handle(Endpoint{
			Pattern: "GET /skep/v1/whoami", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered, AnyNode: true,
			Doc: "Returns the caller's identity and permissions.",
		}, whoami),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/whoami/renew", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered, MaxBody: mediumBody,
			Summary: "renewed their own certificate",
			Doc:     "Issues a new certificate to the calling user, if an admin has allowed that.",
		}, skepv1.NewPeopleClient, skepv1.PeopleClient.RenewOwnCertificate, nil),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/users", Role: users.Auditor,
			Summary: "listed the users",
			Doc:     "Lists the users of the swarm.",
		}, skepv1.NewPeopleClient, skepv1.PeopleClient.ListUsers, nil),
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/users", Role: users.Admin, MaxBody: mediumBody,
			Summary: "added user",
			Doc:     "Adds a user, with a certificate for the key in the request, with a web UI link or with single sign-on.",
		}, a.addUser),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/users/{name}", Role: users.Admin, MaxBody: mediumBody,
			Summary: "changed user",
			Doc:     "Changes the role, the scope or the sign-in rule of a user.",
		}, skepv1.NewPeopleClient, skepv1.PeopleClient.ChangeUser, func(r *http.Request, req *skepv1.ChangeUserRequest) {
			req.Name = r.PathValue("name")
		}),
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/users/{name}/renew", Role: users.Admin, MaxBody: mediumBody,
			Summary: "renewed the certificate of user",
			Doc:     "Issues a new certificate to a user. With single sign-on, it returns the content of a login file instead.",
		}, a.renewUser),
		forward(a, Endpoint{
			Pattern: "DELETE /skep/v1/users/{name}", Role: users.Admin,
			Summary: "removed user",
			Doc:     "Removes a user and revokes the user's certificates.",
		}, skepv1.NewPeopleClient, skepv1.PeopleClient.RemoveUser, func(r *http.Request, req *skepv1.RemoveUserRequest) {
			req.Name = r.PathValue("name")
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/users-authority", Role: users.Admin, MaxBody: mediumBody,
			Summary: "accessed the user CA",
			Doc:     "Shows or replaces the CA that signs the certificates of users.",
		}, skepv1.NewPeopleClient, skepv1.PeopleClient.RotateAuthority, nil),
	}
}

func whoami(r *http.Request, _ *noBody) (*skepv1.WhoAmI, error) {
	c := authz.CallerOf(r.Context())
	me := &skepv1.WhoAmI{Who: c.Who, Role: c.Role.String(), Stacks: c.Scope.Stacks()}
	if c.User != "" && c.Task == "" {
		me.User, me.Teams, me.Ends = c.User, c.Teams, timestamppb.New(c.Expires)
		me.Identity, me.CanRenew = c.Identity, c.Identity == "" && (c.SelfRenew || c.Role == users.Admin)
	}
	return me, nil
}

func (a *API) addUser(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, req *skepv1.AddUserRequest,
) (*skepv1.UserCertificateResponse, error) {
	authz.SetObject(r.Context(), req.GetName())
	return a.certify(ctx, r, req.GetRole(), req.GetCertificate(), func() (*skepv1.UserCertificateResponse, error) {
		return skepv1.NewPeopleClient(leader).AddUser(ctx, req)
	})
}

func (a *API) renewUser(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, req *skepv1.RenewUserRequest,
) (*skepv1.UserCertificateResponse, error) {
	req.Name = r.PathValue("name")
	return a.certify(ctx, r, "", req.GetCertificate(), func() (*skepv1.UserCertificateResponse, error) {
		return skepv1.NewPeopleClient(leader).RenewUser(ctx, req)
	})
}

// issuer has the leader issue a certificate or a link.
type issuer func() (*skepv1.UserCertificateResponse, error)

// certify completes a certificate request, has it issued, and warns if the user cannot reach this manager. The role
// matters only for a link.
func (a *API) certify(
	ctx context.Context, r *http.Request, role string, req *skepv1.CertificateRequest, issue issuer,
) (*skepv1.UserCertificateResponse, error) {
	if req == nil {
		return nil, model.Invalidf("a user needs a certificate request")
	}
	cursor, err := a.Manager.Follow()
	if err != nil {
		return nil, err
	}
	a.fillAddresses(r, req)
	if req.GetLink() != "" {
		return a.link(cursor.Snapshot(), role, req, issue)
	}
	resp, err := issue()
	if err != nil || a.Users == nil {
		return resp, err
	}
	wait, cancel := context.WithTimeout(ctx, servingWait)
	defer cancel()
	trust, err := a.Users.Serving(wait, resp.GetInfo().GetPort())
	if resp.GetProvider() != nil && len(trust) > 0 { // a login file trusts only the CA that its audience derives from
		return nil, model.Errorf(model.Precondition, "user %s is stored, but cannot sign in at port %d, which the daemon serves with its own "+
			"certificates (--host): write the login file with `skep user renew %[1]s --port PORT`",
			resp.GetUser().GetName(), resp.GetInfo().GetPort())
	}
	resp.Authority = append(resp.GetAuthority(), trust...)
	if err != nil {
		resp.Warnings = append(resp.GetWarnings(), "users cannot reach this manager yet: "+err.Error()+"; it keeps retrying")
	}
	info := resp.GetInfo()
	resp.Warnings = append(resp.GetWarnings(), a.obstacles(defaultHost(info), a.Users.Listen(info.GetPort()), info.GetPort())...)
	return resp, nil
}

// link has a link issued, and adds the address of the web UI.
func (a *API) link(s *store.Snapshot, role string, req *skepv1.CertificateRequest, issue issuer) (*skepv1.UserCertificateResponse, error) {
	if a.Browsers == nil {
		return nil, model.Errorf(model.Unimplemented, "this daemon does not serve the web UI")
	}
	page, err := a.Browsers.Page(routes.Settings().Get(s), role, req)
	if err != nil {
		return nil, err
	}
	var connected string
	if len(page.OtherHosts) > 0 {
		connected = req.GetConnected()
		req.Host = connected // the certificates of managers must have it
	}
	resp, err := issue()
	if err != nil {
		return nil, err
	}
	resp.Page, resp.Warnings, resp.Info.OtherHosts = page.URL, page.Warnings, page.OtherHosts
	if page.Port != 0 {
		resp.Warnings = append(resp.GetWarnings(), a.obstacles(connected, page.Listen, page.Port)...)
	}
	return resp, nil
}
