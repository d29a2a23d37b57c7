package httpsadmin

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// maxUnconstrained is the size of the largest swarm in which all nodes route without a constraint that says so.
const maxUnconstrained = 32

// Server implements skepv1.HTTPSServer.
type Server struct {
	skepv1.UnimplementedHTTPSServer

	// Dial connects to a TCP address of a node, to find programs that hold the router's ports; nil skips that. Set it
	// before the first call.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// ConfirmRouters waits until ctx is done or the routers serve the state of a raft index, and returns the IDs of the
	// nodes that do not; nil skips that. Set it before the first call.
	ConfirmRouters func(ctx context.Context, index uint64) (behind []string, err error)

	state  txn.State
	random io.Reader
}

// New returns a Server that takes IDs and keys from random.
func New(all replica.State, random io.Reader) *Server {
	return &Server{state: txn.New(all), random: random}
}

// EnableHTTPS enables the router and changes the settings that the request has.
func (h *Server) EnableHTTPS(ctx context.Context, req *skepv1.EnableHTTPSRequest) (*skepv1.EnableHTTPSResponse, error) {
	var newPorts []uint32
	var replaced int
	s, err := h.state.Commit(ctx, func(tx *store.Tx) error {
		s := tx.Snapshot()
		before, keysBefore := routes.Settings().Get(s), certs.Keys().Get(s)
		settings, keys := proto.CloneOf(before), proto.CloneOf(keysBefore)
		if settings == nil {
			settings = new(skepv1.HTTPSSettings)
		}
		if keys == nil {
			var err error
			keys, err = h.newKeys(s)
			if err != nil {
				return err
			}
		}
		if err := apply(settings, keys, req); err != nil {
			return err
		}
		applyDefaults(before, settings, req)
		if err := cmp.Or(check(s, before, settings), h.followExternalAccount(s, before.GetAcme(), settings.GetAcme(), keys)); err != nil {
			return err
		}
		newPorts = slices.DeleteFunc([]uint32{settings.GetHttpPort(), settings.GetHttpsPort()}, func(port uint32) bool {
			return before.GetEnabled() && (port == before.GetHttpPort() || port == before.GetHttpsPort())
		})
		if proto.Equal(before, settings) && proto.Equal(keysBefore, keys) {
			return nil
		}
		if err := certs.Keys().Put(tx, h.random, keys); err != nil {
			return err
		}
		if err := routes.Settings().Put(tx, h.random, settings); err != nil {
			return err
		}
		replaced = issuedBy(s, before.GetAcme().GetDirectory(), settings.GetAcme().GetDirectory())
		return h.retryFailed(tx, before.GetAcme().GetDirectory() != settings.GetAcme().GetDirectory())
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := describe(s)
	resp.Warnings = append(resp.Warnings, h.listeners(ctx, s, newPorts)...)
	if replaced > 0 {
		resp.Warnings = append(resp.Warnings,
			fmt.Sprintf("the new authority replaces the certificates of all hosts (%d) within minutes", replaced))
	}
	return resp, nil
}

// issuedBy counts the certificates of an old authority, unless it is the current one.
func issuedBy(s *store.Snapshot, old, current string) (n int) {
	for _, r := range certs.Records().List(s, "") {
		if issuer := r.GetCurrent().GetIssuer(); issuer != "" && issuer == old && old != current {
			n++
		}
	}
	return n
}

func (h *Server) newKeys(s *store.Snapshot) (*skepv1.HTTPSKeys, error) {
	key, err := certs.NewAccountKey(h.random)
	if err != nil {
		return nil, err
	}
	keys := &skepv1.HTTPSKeys{AccountKey: key}
	keys.LocalRoot, keys.LocalKey, err = certs.NewLocalRoot(h.random, s.Cluster().GetId(), time.Now())
	return keys, err
}

// retryFailed ends the backoff of all hosts, because the new settings may have fixed their problem.
func (h *Server) retryFailed(tx *store.Tx, newAuthority bool) error {
	for _, r := range certs.Records().List(tx.Snapshot(), "") {
		if r.GetFailure() == nil {
			continue
		}
		r.Retry = true
		if newAuthority {
			r.Failure, r.FailedValidations, r.Retry = nil, nil, false
		}
		if err := certs.Records().Put(tx, h.random, r.GetHost(), r); err != nil {
			return err
		}
	}
	return nil
}

// check refuses settings that conflict with the swarm. It ignores those that are already in effect.
func check(s *store.Snapshot, before, settings *skepv1.HTTPSSettings) error {
	reserved := ports.Reserved(s)
	for _, number := range []uint32{settings.GetHttpPort(), settings.GetHttpsPort()} {
		port := ports.TCP(number)
		switch purpose := reserved[port]; purpose {
		case ports.Router:
			continue
		case "":
		default:
			return model.Invalidf("port %s is reserved for %s: choose another with --http-port or --https-port", port, purpose)
		}
		if names := publishers(s, port); len(names) > 0 {
			return model.Errorf(model.Precondition,
				"port %s is published by %s: remove the port there, or choose another with --http-port or --https-port", port, services(names))
		}
	}
	unconstrained := before.GetEnabled() && len(before.GetConstraints()) == 0
	if n := s.Len(model.Nodes); n > maxUnconstrained && len(settings.GetConstraints()) == 0 && !unconstrained {
		return model.Errorf(model.Precondition, "the swarm has %d nodes, and each routing node takes an address in every routed network "+
			"and holds every key: select some with --constraint, such as node.labels.edge==true", n)
	}
	if job := settings.GetAcme().GetDnsJob(); job != "" && job != before.GetAcme().GetDnsJob() && s.IDByName(model.Services, job) == "" {
		return model.Errorf(model.NotFound, "--dns-job: service %.80s does not exist: create it first, with 0 replicas", job)
	}
	return nil
}

// publishers returns the names of the services that publish a port.
func publishers(s *store.Snapshot, port ports.Port) (names []string) {
	for service := range s.Services() {
		if slices.Contains(ports.Published(service), port) {
			names = append(names, model.NameOf(service))
		}
	}
	return names
}

func services(names []string) string {
	if len(names) == 1 {
		return "service " + names[0]
	}
	return "the services " + health.FewOf(names)
}

// describe returns the settings, and warns of nodes that cannot route.
func describe(s *store.Snapshot) *skepv1.EnableHTTPSResponse {
	settings := routes.Settings().Get(s)
	resp := &skepv1.EnableHTTPSResponse{Settings: settings, Nodes: uint32(s.Len(model.Nodes))}
	routing := routes.Routing(settings)
	constraints, _ := constraint.ParseConstraints(settings.GetConstraints()) // validated when stored
	var unable []string
	for n := range s.Nodes() {
		if routing(n) {
			resp.RoutingNodes++
		} else if constraint.MatchAll(constraints, n) {
			unable = append(unable, n.GetDescription().GetHostname())
		}
	}
	if len(unable) > 0 {
		resp.Warnings = append(resp.Warnings, fmt.Sprintf("these nodes cannot route, because they run Docker Engine "+
			"or lack the program skep-router: %s; do not point DNS records at them", health.FewOf(unable)))
	} else if resp.GetRoutingNodes() == 0 {
		resp.Warnings = append(resp.Warnings, "no node matches the constraints, so none routes: label a node, or change --constraint")
	}
	if host := settings.GetUi().GetHost(); host != "" && len(routes.RoutingManagers(s)) == 0 {
		resp.Warnings = append(resp.Warnings, "the web UI at "+host+" is offline: "+health.NoRoutingManager(settings))
	}
	return resp
}

// DisableHTTPS stops the routers and releases their ports and the name of the web UI.
func (h *Server) DisableHTTPS(ctx context.Context, req *skepv1.DisableHTTPSRequest) (*skepv1.DisableHTTPSResponse, error) {
	resp := new(skepv1.DisableHTTPSResponse)
	err := h.state.Update(ctx, func(tx *store.Tx) error {
		settings := routes.Settings().Get(tx.Snapshot())
		if !settings.GetEnabled() {
			return nil
		}
		for service := range tx.Snapshot().Services() {
			if service.GetSpec().GetAnnotations().GetLabels()[routes.Label] != "" {
				resp.Services = append(resp.Services, model.NameOf(service))
			}
		}
		if slices.Sort(resp.GetServices()); len(resp.GetServices()) > 0 && !req.GetForce() {
			return model.Errorf(model.Precondition, "the router serves %s: remove the label %s there, or use --force to take the routes offline",
				services(resp.GetServices()), routes.Label)
		}
		if host := settings.GetUi().GetHost(); host != "" && !req.GetForce() {
			return model.Errorf(model.Precondition,
				"the router serves the web UI at %s: run `skep ui serve --off` first, or use --force to remove the name", host)
		}
		if _, err := h.putUI(tx, nil); err != nil { // any service can now take the ports, and answer for the name
			return err
		}
		settings.Enabled, settings.Ui = false, nil
		return routes.Settings().Put(tx, h.random, settings)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}
